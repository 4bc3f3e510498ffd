//! Variables of the environment that both programs meet.

/// Returns true for a variable that Kubernetes sets in every pod for a service, such as `KVNODE_SERVICE_HOST` or
/// `KVADMIN_PORT_80_TCP`. It has the prefix of a program if the name of the service does, but is no setting.
#[must_use]
pub fn is_service_link(name: &str) -> bool {
    ["_SERVICE_HOST", "_PORT"].iter().any(|end| name.ends_with(end))
        || ["_SERVICE_PORT_", "_TCP", "_UDP", "_SCTP"].iter().any(|part| name.contains(part))
}
