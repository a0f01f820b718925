//! Registers the node plug-in with the kubelet, which other drivers leave to a sidecar.

use std::path::{Path, PathBuf};

use crate::grpc::Methods;
use crate::messages::{Empty, RegistrationInfo, RegistrationStatus};

/// The socket that the kubelet finds in its `directory` of plug-ins.
///
/// The kubelet sends this path, percent-encoded, as the HTTP/2 authority. A host name may not contain `%`, but
/// the user name before an `@` may.
pub fn socket(directory: &Path, driver: &str) -> PathBuf {
    directory.join(format!("{driver}@reg.sock"))
}

pub fn add(methods: &mut Methods, driver: &str, endpoint: &Path) {
    let info = RegistrationInfo {
        kind: "CSIPlugin".to_owned(),
        name: driver.to_owned(),
        endpoint: endpoint.to_string_lossy().into_owned(),
        supported_versions: vec!["1.0.0".to_owned()],
    };
    methods.add("/pluginregistration.Registration/GetInfo", move |Empty {}| Ok(info.clone()));
    methods.add("/pluginregistration.Registration/NotifyRegistrationStatus", |status: RegistrationStatus| {
        match status.plugin_registered {
            true => tracing::info!("registered with the kubelet"),
            false => {
                tracing::error!("the kubelet has refused the plug-in, and will try again: {}", status.error)
            }
        }
        Ok(Empty {})
    });
}
