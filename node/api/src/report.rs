//! Construction of reports in other crates.

/// Makes a report from the usual struct expression. Fields that are left out have their defaults, or the values of `..base`.
///
/// Reports are `#[non_exhaustive]`, so that a new field breaks no program. That forbids struct expressions in other crates.
///
/// ```compile_fail,E0639
/// let pin = kv_api::admin::GcPin { by: "downloads".into(), count: 2 };
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! report {
    ($report:ident { $($field:ident $(: $value:expr)?),+ $(,)? }) => {
        $crate::report!($report { $($field $(: $value)?,)+ ..$report::default() })
    };
    ($report:ident { $($field:ident $(: $value:expr)?,)+ ..$base:expr }) => {{
        let mut report: $report = $base;
        $(report.$field = $crate::report!(@value $field $($value)?);)+
        report
    }};
    (@value $field:ident) => {
        $field
    };
    (@value $field:ident $value:expr) => {
        $value
    };
}

#[cfg(test)]
mod tests {
    use crate::admin::TableSum;

    /// Catches: a field that is dropped; a base that overrides a field, or is ignored.
    #[test]
    fn named_fields_replace_those_of_the_base() {
        let tables = 1;
        let first = report!(TableSum { tables, bytes: 2 });
        assert_eq!(first, TableSum { tables: 1, bytes: 2, entries: 0 });
        assert_eq!(report!(TableSum { bytes: 3, ..first }), TableSum { tables: 1, bytes: 3, entries: 0 });
    }
}
