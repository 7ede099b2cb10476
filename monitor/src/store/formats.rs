//! The formats that users have chosen for topics.

use std::collections::BTreeMap;

use super::row::sql;
use super::{Store, StoreError};
use crate::decode::{Choice, TopicFormat};

impl Store {
    pub(crate) async fn topic_formats(
        &self,
        cluster: &str,
    ) -> Result<BTreeMap<String, TopicFormat>, StoreError> {
        let select = "SELECT topic, key_format, value_format FROM monitor_topic_formats \
                      WHERE cluster = ?";
        let corrupt = |cause: &str| StoreError::Failed(format!("a format row is corrupt: {cause}"));
        let mut formats = BTreeMap::new();
        for row in self.query(sql!(select, cluster)).await? {
            let key = Choice::try_from(row.text(1)?).map_err(corrupt)?;
            let value = Choice::try_from(row.text(2)?).map_err(corrupt)?;
            formats.insert(row.text(0)?, TopicFormat { key, value });
        }
        Ok(formats)
    }

    pub(crate) async fn save_topic_format(
        &self,
        cluster: &str,
        topic: &str,
        format: &TopicFormat,
    ) -> Result<(), StoreError> {
        let delete = "DELETE FROM monitor_topic_formats WHERE cluster = ? AND topic = ?";
        let insert = "INSERT INTO monitor_topic_formats \
                      (cluster, topic, key_format, value_format) VALUES (?, ?, ?, ?)";
        let (key, value) = (format.key.to_string(), format.value.to_string());
        let mut statements = vec![sql!(delete, cluster, topic)];
        if *format != TopicFormat::default() {
            statements.push(sql!(insert, cluster, topic, &key, &value));
        }
        self.execute_all(statements).await
    }
}
