//! Thread-local variables. In a simulation, each task has its own value.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::simulation::state;

/// Declares thread-local variables of type [`LocalKey`], like [`std::thread_local!`].
#[macro_export]
macro_rules! thread_local {
    ($($(#[$attribute:meta])* $visibility:vis static $name:ident: $type:ty = $initial:expr);+ $(;)?) => {$(
        $(#[$attribute])*
        $visibility static $name: $crate::LocalKey<$type> = {
            fn initial() -> $type {
                $initial
            }
            ::std::thread_local!(static NATIVE: $type = initial());
            $crate::LocalKey::new(&NATIVE, initial)
        };
    )+};
}

/// A thread-local variable like [`std::thread::LocalKey`].
#[derive(Debug)]
pub struct LocalKey<T: 'static> {
    native: &'static std::thread::LocalKey<T>,
    initial: fn() -> T,
}

impl<T: 'static> LocalKey<T> {
    #[doc(hidden)]
    pub const fn new(native: &'static std::thread::LocalKey<T>, initial: fn() -> T) -> Self {
        Self { native, initial }
    }

    pub fn with<R>(&'static self, act: impl FnOnce(&T) -> R) -> R {
        if state::is_simulated()
            && let Some(value) = self.value_of_task()
        {
            return act(value.downcast_ref().expect("a variable has one type"));
        }
        self.native.with(act)
    }

    #[cold]
    fn value_of_task(&'static self) -> Option<Rc<dyn Any>> {
        let key = std::ptr::from_ref(self).addr();
        state::with(|state| state.local(key, || Rc::new((self.initial)())))
    }
}

impl<T: 'static> LocalKey<Cell<T>> {
    pub fn get(&'static self) -> T
    where
        T: Copy,
    {
        self.with(Cell::get)
    }

    pub fn set(&'static self, value: T) {
        self.with(|cell| cell.set(value));
    }

    pub fn replace(&'static self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }

    pub fn take(&'static self) -> T
    where
        T: Default,
    {
        self.with(Cell::take)
    }
}

impl<T: 'static> LocalKey<RefCell<T>> {
    pub fn with_borrow<R>(&'static self, act: impl FnOnce(&T) -> R) -> R {
        self.with(|cell| act(&cell.borrow()))
    }

    pub fn with_borrow_mut<R>(&'static self, act: impl FnOnce(&mut T) -> R) -> R {
        self.with(|cell| act(&mut cell.borrow_mut()))
    }

    pub fn set(&'static self, value: T) {
        self.replace(value);
    }

    pub fn replace(&'static self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }

    pub fn take(&'static self) -> T
    where
        T: Default,
    {
        self.with(RefCell::take)
    }
}
