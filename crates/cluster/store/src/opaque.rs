//! [`Opaque`]: a value of any type, which the store carries for a data model without knowing the type, as between workers.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

trait Value: Any + Debug + Send + Sync {}

impl<T: Any + Debug + Send + Sync> Value for T {}

/// A value of any type. Clones share it.
#[derive(Clone)]
pub struct Opaque(Arc<dyn Value>);

impl Opaque {
    /// Wraps a value.
    pub fn new(value: impl Any + Debug + Send + Sync) -> Self {
        Self(Arc::new(value))
    }

    /// The value, if it has this type.
    #[must_use]
    pub fn get<T: Any>(&self) -> Option<&T> {
        (&*self.0 as &dyn Any).downcast_ref()
    }
}

impl Debug for Opaque {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
