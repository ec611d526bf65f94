//! A wrapper that tracks whether its value may have been modified.

use std::ops::{Deref, DerefMut};

/// A value with a dirty flag, which every mutable dereference sets.
#[derive(Debug)]
pub(super) struct DirtyTracked<T> {
    value: T,
    is_dirty: bool,
}

impl<T> DirtyTracked<T> {
    /// Wraps `value`, initially dirty.
    pub(super) fn new(value: T) -> Self {
        DirtyTracked { value, is_dirty: true }
    }

    /// Whether the dirty flag is set.
    pub(super) fn is_dirty(&self) -> bool {
        self.is_dirty
    }

    /// Sets the dirty flag, for example after a dependency of the value has changed.
    pub(super) fn mark(&mut self) {
        self.is_dirty = true;
    }

    /// Returns the value for modification without setting the dirty flag.
    pub(super) fn get_mut_untracked(&mut self) -> &mut T {
        &mut self.value
    }

    /// Clears the dirty flag.
    pub(super) fn clear_dirty(&mut self) {
        self.is_dirty = false;
    }

    pub(super) fn into_inner(self) -> T {
        self.value
    }
}

impl<T> Deref for DirtyTracked<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for DirtyTracked<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.is_dirty = true;
        &mut self.value
    }
}

#[cfg(test)]
mod tests {
    use super::DirtyTracked;

    #[test]
    fn only_mutable_access_sets_dirty_flag() {
        let mut list = DirtyTracked::new(vec![1]);
        assert!(list.is_dirty());
        list.clear_dirty();
        assert!(list.len() == 1 && !list.is_dirty());
        list.get_mut_untracked().push(3);
        assert!(!list.is_dirty());
        list.push(2);
        assert!(list.is_dirty());
        assert_eq!(list.into_inner(), [1, 3, 2]);
    }
}
