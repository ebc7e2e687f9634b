//! Catches panics in the code under test, so that a failed assertion is reported like any other violated property.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

thread_local! {
    /// Whether a simulation is running on this thread.
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
    /// The message and source location of the last panic.
    static SAID: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs `simulate`, and returns a panic's message and location instead of printing them. A panic that the store catches
/// itself is an error too.
pub(crate) fn caught<T>(simulate: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IS_WATCHED.get() {
                SAID.set(info.to_string());
            } else {
                usual(info);
            }
        }));
    });
    IS_WATCHED.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(simulate));
    IS_WATCHED.set(false);
    let said = SAID.take();
    result.ok().filter(|_| said.is_empty()).ok_or(said)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_its_text_and_place() {
        assert_eq!(caught(|| 7), Ok(7));
        let said = caught(|| assert_eq!(1, 2, "one is not two")).unwrap_err();
        assert!(
            said.contains("one is not two") && said.contains("panics.rs"),
            "{said}"
        );
    }

    #[test]
    fn a_panic_that_is_caught_within_counts_too() {
        let said = caught(|| panic::catch_unwind(|| panic!("contained")).is_err()).unwrap_err();
        assert!(said.contains("contained"), "{said}");
    }
}
