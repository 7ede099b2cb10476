//! Overrides the detected format of a topic, for all users.

use axum::http::StatusCode;
use axum::response::Response;

use crate::decode::TopicFormat;
use crate::pages::shared;
use crate::web::{Context, Error, Input, Result};

pub(super) async fn save(cx: Context, Input(format): Input<TopicFormat>) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let topic = &shared::topic(&snapshot, cx.path_param("topic"))?.name;
    if !cx.can_override_format(topic) {
        let error = Error::new(StatusCode::FORBIDDEN, "users.masked_format").with(topic);
        return Err(cx.deny(error).await);
    }
    let choices = cx.codecs().choices();
    for choice in [&format.key, &format.value] {
        if !choices.contains(choice) {
            return Err(Error::invalid("schemas.choice_rule").with(choice));
        }
    }
    let detail = format!("key={} value={}", format.key, format.value);
    let save = async {
        Ok(cx
            .codecs()
            .save_format(&cx.app.store, topic, format)
            .await?)
    };
    cx.audited("topic.format", topic, &detail, save).await?;
    cx.done(cx.messages_link(topic), cx.t("schemas.format_saved"))
}
