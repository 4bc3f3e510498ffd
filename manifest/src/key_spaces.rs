//! Names and numbers of the key spaces of an embedded database.

use std::collections::BTreeMap;

use crate::edit::Edit;

/// Key spaces that exist, and the numbers that were ever used.
///
/// Invariant: numbers begin at 1, and none is used twice. So the keys of a dropped key space never become visible again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySpaces {
    names: BTreeMap<u32, String>,
    numbers: BTreeMap<String, u32>,
    highest: u32,
}

impl KeySpaces {
    /// Returns the number of the key space with this name.
    #[must_use]
    pub fn number_of(&self, name: &str) -> Option<u32> {
        self.numbers.get(name).copied()
    }

    /// Returns name and number of each key space, ascending by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, u32)> {
        self.numbers.iter().map(|(name, number)| (&**name, *number))
    }

    /// Returns the highest number that was ever used; 0 if there never was a key space.
    #[must_use]
    pub fn highest(&self) -> u32 {
        self.highest
    }

    /// Returns true if the number belonged to a key space that was dropped or cleared.
    #[must_use]
    pub fn is_dropped(&self, number: u32) -> bool {
        (1..=self.highest).contains(&number) && !self.names.contains_key(&number)
    }

    /// Returns how many numbers are [dropped](KeySpaces::is_dropped).
    #[must_use]
    pub fn dropped_count(&self) -> u32 {
        self.highest - self.names.len() as u32
    }

    /// Returns the edits that create these key spaces in a manifest that never had one.
    #[must_use]
    pub fn edits(&self) -> Vec<Edit> {
        let names = self.names.iter().map(|(number, name)| (*number, Some(name.clone())));
        let highest = self.is_dropped(self.highest).then_some((self.highest, None));
        names.chain(highest).map(|(number, name)| Edit::KeySpace { number, name }).collect()
    }

    /// Applies an [`Edit::KeySpace`]. Returns the rule that it breaks.
    pub(crate) fn apply(&mut self, number: u32, name: Option<&str>) -> Result<(), &'static str> {
        if name.is_none()
            && let Some(dropped) = self.names.remove(&number)
        {
            self.numbers.remove(&dropped);
            return Ok(());
        }
        if number <= self.highest {
            return Err("its number is not above all earlier ones");
        }
        if let Some(name) = name {
            if self.numbers.contains_key(name) {
                return Err("another key space has its name");
            }
            self.names.insert(number, name.into());
            self.numbers.insert(name.into(), number);
        }
        self.highest = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a number that is used again after a rewrite of the manifest, so that dropped keys return.
    #[test]
    fn a_number_is_used_once() {
        let mut spaces = KeySpaces::default();
        assert!(spaces.apply(0, Some("zero")).is_err());
        for (number, name) in [(1, Some("b")), (2, Some("a")), (1, None), (3, Some("c")), (3, None)] {
            spaces.apply(number, name).unwrap();
        }
        assert_eq!(
            [0, 1, 2, 3, 4].map(|number| spaces.is_dropped(number)),
            [false, true, false, true, false]
        );
        assert_eq!((spaces.iter().collect::<Vec<_>>(), spaces.dropped_count()), (vec![("a", 2)], 2));
        let mut rewritten = KeySpaces::default();
        for edit in spaces.edits() {
            let Edit::KeySpace { number, name } = edit else { panic!("{edit:?}") };
            rewritten.apply(number, name.as_deref()).unwrap();
        }
        for (number, name) in [(3, Some("d")), (3, None), (2, Some("d")), (4, Some("a"))] {
            assert!(rewritten.apply(number, name).is_err(), "{number} {name:?}");
        }
        assert_eq!(rewritten, spaces);
    }
}
