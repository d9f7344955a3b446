//! Shuttle's threads share one OS thread, so they need their own thread-locals.

use std::cell::{Cell, RefCell};

use shuttle::thread::AccessError;

#[macro_export]
macro_rules! shuttle_thread_local {
    ($($(#[$meta:meta])* $vis:vis static $name:ident: $type:ty = $init:expr);+ $(;)?) => {$(
        $(#[$meta])*
        $vis static $name: $crate::LocalKey<$type> = {
            $crate::shuttle::thread_local!(static KEY: $type = $init);
            $crate::LocalKey(&KEY)
        };
    )+};
}

/// Adds std's methods for `Cell` and `RefCell` to shuttle's key.
pub struct LocalKey<T: 'static>(pub &'static shuttle::thread::LocalKey<T>);

impl<T> LocalKey<T> {
    pub fn with<R>(&self, f: impl FnOnce(&T) -> R) -> R {
        self.0.with(f)
    }

    pub fn try_with<R>(&self, f: impl FnOnce(&T) -> R) -> Result<R, AccessError> {
        self.0.try_with(f)
    }
}

impl<T: Copy> LocalKey<Cell<T>> {
    pub fn get(&self) -> T {
        self.with(Cell::get)
    }

    pub fn set(&self, value: T) {
        self.replace(value);
    }

    pub fn take(&self) -> T
    where
        T: Default,
    {
        self.replace(T::default())
    }

    pub fn replace(&self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }

    pub fn update(&self, f: impl FnOnce(T) -> T) {
        self.with(|cell| cell.update(f));
    }
}

impl<T> LocalKey<RefCell<T>> {
    pub fn set(&self, value: T) {
        self.replace(value);
    }

    pub fn take(&self) -> T
    where
        T: Default,
    {
        self.replace(T::default())
    }

    pub fn replace(&self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }

    pub fn with_borrow<R>(&self, f: impl FnOnce(&T) -> R) -> R {
        self.with(|cell| f(&cell.borrow()))
    }

    pub fn with_borrow_mut<R>(&self, f: impl FnOnce(&mut T) -> R) -> R {
        self.with(|cell| f(&mut cell.borrow_mut()))
    }
}
