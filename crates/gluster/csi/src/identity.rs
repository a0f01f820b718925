//! The Identity service, which both plug-ins have.

use crate::grpc::Methods;
use crate::messages::{Capabilities, Capability, Empty, Enumerated, PluginInfo};

const CONTROLLER_SERVICE: i32 = 1;
const ONLINE_EXPANSION: i32 = 1;

pub fn add(methods: &mut Methods, driver: &str) {
    let info = PluginInfo { name: driver.to_owned(), vendor_version: env!("CARGO_PKG_VERSION").to_owned() };
    methods.add("/csi.v1.Identity/GetPluginInfo", move |Empty {}| Ok(info.clone()));
    methods.add("/csi.v1.Identity/GetPluginCapabilities", |Empty {}| {
        let mut all = Capabilities::of_services(&[CONTROLLER_SERVICE]);
        let volume_expansion = Some(Enumerated { value: ONLINE_EXPANSION });
        all.capabilities.push(Capability { service: None, volume_expansion });
        Ok(all)
    });
    // A reply without `ready` means ready. The servers are not probed, because a restart would not bring them back.
    methods.add("/csi.v1.Identity/Probe", |Empty {}| Ok(Empty {}));
}
