//! DescribeUserScramCredentials and AlterUserScramCredentials.

use std::collections::BTreeSet;
use std::fmt;

use ringlog_config::security::scram;
use ringlog_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ringlog_protocol::messages::alter_user_scram_credentials_response as altered;
use ringlog_protocol::messages::describe_user_scram_credentials_request::UserName;
use ringlog_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};

use super::{AclOperation, SecurityAdminError, check, omitted, wire};
use crate::admin::{Admin, check_controller};
use crate::error::ClientError;

/// A SCRAM mechanism. A user has a separate credential for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

impl ScramMechanism {
    pub const VALUES: &'static [ScramMechanism] = &[Self::Sha256, Self::Sha512];

    /// The smallest iteration count that brokers accept, and the default of Kafka's tools.
    pub const ITERATIONS_MIN: i32 = 4096;

    /// The largest iteration count that brokers accept.
    pub const ITERATIONS_MAX: i32 = 16384;

    /// Returns the SASL name, such as `SCRAM-SHA-256`.
    pub fn name(self) -> &'static str {
        self.inner().name()
    }

    /// Finds a mechanism by its SASL name, ignoring case.
    pub fn from_name(name: &str) -> Option<ScramMechanism> {
        let mut values = Self::VALUES.iter().copied();
        values.find(|value| value.name().eq_ignore_ascii_case(name))
    }

    fn from_code(code: i8) -> Option<ScramMechanism> {
        let mut values = Self::VALUES.iter().copied();
        values.find(|value| value.inner().code() == code)
    }

    fn inner(self) -> scram::ScramMechanism {
        match self {
            ScramMechanism::Sha256 => scram::ScramMechanism::Sha256,
            ScramMechanism::Sha512 => scram::ScramMechanism::Sha512,
        }
    }
}

impl fmt::Display for ScramMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A user that has at least one SCRAM credential.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramUser {
    pub name: String,
    /// Sorted by mechanism.
    pub credentials: Vec<ScramCredentialInfo>,
}

/// The part of a credential that brokers disclose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ScramCredentialInfo {
    pub mechanism: ScramMechanism,
    pub iterations: i32,
}

impl Admin {
    /// Describes these users, or all users (`None`), sorted by name. Users without a credential are
    /// omitted.
    pub async fn describe_scram_users(
        &self,
        names: Option<&[&str]>,
    ) -> Result<Vec<ScramUser>, SecurityAdminError> {
        if names.is_some_and(<[&str]>::is_empty) {
            return Ok(Vec::new());
        }
        // A repeated name is an error. An empty list means all users; so does null, but Kafka 4.1
        // then sends no response if it denies the request.
        let names: BTreeSet<&str> = names.unwrap_or_default().iter().copied().collect();
        let user_name = |name| UserName::default().with_name(wire(name));
        let wanted = names.into_iter().map(user_name).collect();
        let request = &DescribeUserScramCredentialsRequest::default().with_users(Some(wanted));
        let response = self.read(|| self.call_controller(request)).await?;
        let (code, message) = (response.error_code, &response.error_message);
        let subject = || "DescribeUserScramCredentials request".to_owned();
        check(code, message, AclOperation::Describe, subject)?;
        let mut users = Vec::new();
        for result in response.results {
            let name = result.user.to_string();
            let (code, message) = (result.error_code, &result.error_message);
            let subject = || format!("user `{name}`");
            match check(code, message, AclOperation::Describe, subject) {
                Err(SecurityAdminError::NotFound(_)) => continue,
                checked => checked?,
            }
            let credentials = result.credential_infos.iter().filter_map(|info| {
                Some(ScramCredentialInfo {
                    mechanism: ScramMechanism::from_code(info.mechanism)?,
                    iterations: info.iterations,
                })
            });
            let mut credentials: Vec<_> = credentials.collect();
            credentials.sort();
            users.push(ScramUser { name, credentials });
        }
        users.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(users)
    }

    /// Creates or replaces a user's credential for one mechanism.
    ///
    /// The password is salted and hashed on this thread, which takes some milliseconds. The result
    /// is enough to authenticate as the user, so send it only over TLS.
    pub async fn set_scram_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
        iterations: i32,
    ) -> Result<(), SecurityAdminError> {
        let (min, max) = (
            ScramMechanism::ITERATIONS_MIN,
            ScramMechanism::ITERATIONS_MAX,
        );
        let invalid = |reason: String| ClientError::Invalid(reason.into()).into();
        if !(min..=max).contains(&iterations) {
            return Err(invalid(format!(
                "{iterations} iterations are outside the range of {min} to {max}"
            )));
        }
        if password.is_empty() {
            return Err(invalid(format!("the password of user `{user}` is empty")));
        }
        let salt = scram::random_salt();
        let salted = scram::salted_password(mechanism.inner(), password, &salt, iterations);
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(wire(user))
            .with_mechanism(mechanism.inner().code())
            .with_iterations(iterations)
            .with_salt(salt.into())
            .with_salted_password(salted.into());
        let request = &AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        let results = self.read(|| self.alter_scram(request)).await?;
        check_altered(&results, user, mechanism)
    }

    /// Deletes a user's credential for one mechanism. Ringlog closes its connections, and revokes
    /// the user's delegation tokens with the last one. Fails with [`SecurityAdminError::NotFound`]
    /// if there is none.
    pub async fn delete_scram_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Result<(), SecurityAdminError> {
        let deletion = ScramCredentialDeletion::default()
            .with_name(wire(user))
            .with_mechanism(mechanism.inner().code());
        let request = &AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        let results = self.change(|| self.alter_scram(request)).await?;
        check_altered(&results, user, mechanism)
    }

    async fn alter_scram(
        &self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Result<Vec<altered::AlterUserScramCredentialsResult>, ClientError> {
        let results = self.call_controller(request).await?.results;
        let codes = results.iter().map(|result| result.error_code);
        check_controller("AlterUserScramCredentials request", codes)?;
        Ok(results)
    }
}

fn check_altered(
    results: &[altered::AlterUserScramCredentialsResult],
    user: &str,
    mechanism: ScramMechanism,
) -> Result<(), SecurityAdminError> {
    let subject = format!("the {mechanism} credential of user `{user}`");
    let result = results.first().ok_or_else(|| omitted(&subject))?;
    let (code, message) = (result.error_code, &result.error_message);
    check(code, message, AclOperation::Alter, || subject)
}
