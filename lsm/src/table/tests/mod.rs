//! Tests of whole tables.

mod caches;
mod damage;
mod example;
mod extras;
mod round_trip;
