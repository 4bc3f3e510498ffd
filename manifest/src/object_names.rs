//! Names of cold objects and their folders, in object storage and on value disks. See `docs/dev/format/cold.md`.

/// Returns the name of the folder of a home.
#[must_use]
pub fn home_name(home: u64) -> String {
    format!("{home:016x}")
}

/// Returns the name of an object: `HOME/OBJECT`.
#[must_use]
pub fn object_name(home: u64, object: u128) -> String {
    format!("{}/{object:032x}", home_name(home))
}

/// Returns the name of the folder with the holds of a home.
#[must_use]
pub fn holds_folder(home: u64) -> String {
    format!("{}/holds", home_name(home))
}

/// Returns the number that a name spells with exactly `digits` hexadecimal digits.
#[must_use]
pub fn parse_number(name: &str, digits: usize) -> Option<u128> {
    u128::from_str_radix(name, 16).ok().filter(|number| format!("{number:0digits$x}") == name)
}
