//! Collects an iterator into a B-tree with little generated code.

/// An alternative to [`Iterator::collect`] for `BTreeMap` and `BTreeSet`.
///
/// Their `FromIterator` sorts the items and builds the tree in bulk, which compiles to about 9 kB at each
/// call site. Insertion is compiled once for each collection type.
pub trait CollectBTree: Iterator + Sized {
    /// Inserts the items one by one. As with `collect`, a map keeps the last value of a repeated key.
    fn collect_btree<C>(self) -> C
    where
        // `FromIterator` only guides type inference, as `Extend` also accepts references.
        C: Default + Extend<Self::Item> + FromIterator<Self::Item>,
    {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectBTree for I {}
