//! The routes of all areas.

use crate::web::Routes;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .merge(super::account::routes())
        .merge(super::users::routes())
}
