//! The reference-counted pointers between the nodes of a map.

use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

/// A kind of reference-counted pointer.
pub trait PointerKind: Clone + 'static {
    /// The pointer to a `T`.
    type To<T>: Clone + Deref<Target = T>;

    /// See [`Rc::new`].
    fn allocate<T>(value: T) -> Self::To<T>;
    /// See [`Rc::make_mut`].
    fn make_mut<T: Clone>(pointer: &mut Self::To<T>) -> &mut T;
    /// See [`Rc::unwrap_or_clone`].
    fn unwrap_or_clone<T: Clone>(pointer: Self::To<T>) -> T;
}

/// [`Rc`], for a map that stays on one thread.
#[derive(Clone, Debug)]
pub enum RcPointer {}

/// [`Arc`], for a map that threads share.
#[derive(Clone, Debug)]
pub enum ArcPointer {}

impl PointerKind for RcPointer {
    type To<T> = Rc<T>;

    fn allocate<T>(value: T) -> Rc<T> {
        Rc::new(value)
    }

    /// Unlike [`Rc::make_mut`], keeps the copy out of line, so that the common case is inlined.
    #[inline]
    fn make_mut<T: Clone>(pointer: &mut Rc<T>) -> &mut T {
        #[cold]
        #[inline(never)]
        fn unshare<T: Clone>(pointer: &mut Rc<T>) -> &mut T {
            Rc::make_mut(pointer)
        }

        if Rc::get_mut(pointer).is_none() {
            return unshare(pointer);
        }
        Rc::get_mut(pointer).expect("the pointer is unique")
    }

    fn unwrap_or_clone<T: Clone>(pointer: Rc<T>) -> T {
        Rc::unwrap_or_clone(pointer)
    }
}

impl PointerKind for ArcPointer {
    type To<T> = Arc<T>;

    fn allocate<T>(value: T) -> Arc<T> {
        Arc::new(value)
    }

    fn make_mut<T: Clone>(pointer: &mut Arc<T>) -> &mut T {
        Arc::make_mut(pointer)
    }

    fn unwrap_or_clone<T: Clone>(pointer: Arc<T>) -> T {
        Arc::unwrap_or_clone(pointer)
    }
}
