//! The macros.

/// The target of the calling module.
#[macro_export]
macro_rules! target {
    () => {{
        const PARTS: $crate::target::Target = $crate::target::Target::of(module_path!());
        const TEXT: &str = $crate::target::as_text(&PARTS.joined::<{ PARTS.size() }>());
        TEXT
    }};
}

/// Calls a macro of `tracing`, which repeats its target several times, with a constant.
#[doc(hidden)]
#[macro_export]
macro_rules! with_target {
    ($name:ident, $($arguments:tt)+) => {{
        const LOG_TARGET: &str = $crate::target!();
        $crate::tracing::$name!(target: LOG_TARGET, $($arguments)+)
    }};
}

#[macro_export]
macro_rules! error {
    ($($arguments:tt)+) => {
        $crate::with_target!(event, $crate::tracing::Level::ERROR, $($arguments)+)
    };
}

#[macro_export]
macro_rules! warn {
    ($($arguments:tt)+) => {
        $crate::with_target!(event, $crate::tracing::Level::WARN, $($arguments)+)
    };
}

#[macro_export]
macro_rules! info {
    ($($arguments:tt)+) => {
        $crate::with_target!(event, $crate::tracing::Level::INFO, $($arguments)+)
    };
}

#[macro_export]
macro_rules! debug {
    ($($arguments:tt)+) => {
        $crate::with_target!(event, $crate::tracing::Level::DEBUG, $($arguments)+)
    };
}

#[macro_export]
macro_rules! trace {
    ($($arguments:tt)+) => {
        $crate::with_target!(event, $crate::tracing::Level::TRACE, $($arguments)+)
    };
}

#[macro_export]
macro_rules! enabled {
    ($($arguments:tt)+) => {
        $crate::with_target!(enabled, $($arguments)+)
    };
}

#[macro_export]
macro_rules! error_span {
    ($($arguments:tt)+) => {
        $crate::with_target!(error_span, $($arguments)+)
    };
}
