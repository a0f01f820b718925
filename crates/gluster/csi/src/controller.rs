//! The Controller service.

mod claim;
mod parameters;
mod record;
mod snapshots;

use std::collections::HashMap;
use std::sync::Arc;

use gluster_connections::directories::{Directory, VolumeClient, VolumeError};
use parking_lot::Mutex;
use tonic::{Code, Status};

use crate::access::{APPLY_FS_GROUP, Access, Attributes, refuse_secrets, widest_mode};
use crate::errors::{missing, require};
use crate::grpc::Methods;
use crate::messages::{
    Capabilities, Confirmed, CreateVolumeRequest, CreateVolumeResponse, DeleteVolumeRequest, Empty,
    ExpandRequest, ExpandResponse, ValidateRequest, ValidateResponse, Volume,
};
use crate::pending::Pending;
use crate::pools::{Pools, Servers};
use crate::volume_id::VolumeId;
use claim::{Claim, Order};
use parameters::{Parameters, Size};

const CREATE_DELETE_VOLUME: i32 = 1;
const CREATE_DELETE_SNAPSHOT: i32 = 5;
const EXPAND_VOLUME: i32 = 9;
const SINGLE_NODE_MULTI_WRITER: i32 = 13;

struct Controller {
    pools: Pools,
    /// By the ID of a volume's root. A volume that does not exist has no entry.
    clients: Mutex<HashMap<String, Arc<VolumeClient>>>,
    pending: Pending,
}

pub fn add(methods: &mut Methods, pools: Pools, offers_snapshots: bool) {
    let controller = &Arc::new(Controller { pools, clients: Mutex::default(), pending: Pending::default() });
    methods.add_of(controller, "/csi.v1.Controller/CreateVolume", Controller::create);
    methods.add_of(controller, "/csi.v1.Controller/DeleteVolume", Controller::delete);
    methods.add_of(controller, "/csi.v1.Controller/ControllerExpandVolume", Controller::expand);
    methods.add_of(controller, "/csi.v1.Controller/ValidateVolumeCapabilities", Controller::validate);
    let mut services = vec![CREATE_DELETE_VOLUME, EXPAND_VOLUME, SINGLE_NODE_MULTI_WRITER];
    if offers_snapshots {
        services.push(CREATE_DELETE_SNAPSHOT);
        methods.add_of(controller, "/csi.v1.Controller/CreateSnapshot", Controller::create_snapshot);
        methods.add_of(controller, "/csi.v1.Controller/DeleteSnapshot", Controller::delete_snapshot);
    }
    methods.add("/csi.v1.Controller/ControllerGetCapabilities", move |Empty {}| {
        Ok(Capabilities::of_services(&services))
    });
}

/// No volume can have an ID that is malformed.
fn parse_id(text: &str) -> Result<VolumeId, Status> {
    require("volume ID", !text.is_empty())?;
    VolumeId::parse(text).map_err(Status::not_found)
}

fn unusable(source: &str, why: &VolumeError) -> Status {
    let code = match why {
        VolumeError::Unknown => Code::NotFound,
        VolumeError::Refused(_) => Code::PermissionDenied,
        VolumeError::Unsupported(_) => Code::FailedPrecondition,
        VolumeError::Unavailable(_) => Code::Unavailable,
    };
    Status::new(code, format!("{source}: {why}"))
}

/// The access mode that applies to a claim in place of its first one, which is all that the kubelet sends.
pub fn widest_access_mode(servers: &Servers, id: &VolumeId) -> Result<Option<i32>, Status> {
    let root = VolumeClient::new(servers.hosts(), id.volume()).root();
    Claim::new(root.map_err(|why| unusable(&servers.source(id.volume()), &why))?, id).widest_access_mode()
}

impl Controller {
    /// The client and the root of the volume that `id` is in.
    fn volume(&self, id: &VolumeId) -> Result<(Arc<VolumeClient>, Directory), Status> {
        let servers = self.pools.servers(id.pool())?;
        let volume = id.whole_volume().to_string();
        let connect = || Arc::new(VolumeClient::new(servers.hosts(), id.volume()));
        let client = Arc::clone(self.clients.lock().entry(volume.clone()).or_insert_with(connect));
        let root = client.root().map_err(|why| {
            if matches!(why, VolumeError::Unknown) {
                self.clients.lock().remove(&volume);
            }
            unusable(&servers.source(id.volume()), &why)
        })?;
        Ok((client, root))
    }

    fn claim<'a>(&self, id: &'a VolumeId) -> Result<Claim<'a>, Status> {
        self.volume(id).map(|(_, root)| Claim::new(root, id))
    }

    fn create(&self, request: CreateVolumeRequest) -> Result<CreateVolumeResponse, Status> {
        require("name", !request.name.is_empty())?;
        require("volume capabilities", !request.volume_capabilities.is_empty())?;
        let accesses: Vec<Access> =
            request.volume_capabilities.iter().map(Access::demand).collect::<Result<_, _>>()?;
        refuse_secrets(&request.secrets)?;
        let content_source = request.volume_content_source;
        let unsupported = [
            (
                content_source.as_ref().is_some_and(|it| it.snapshot.is_none()),
                "a dataSource other than a snapshot",
            ),
            (request.accessibility_requirements.is_some(), "a topology: every node can mount it"),
            (!request.mutable_parameters.is_empty(), "a VolumeAttributesClass"),
        ];
        if let Some((_, what)) = unsupported.iter().find(|(is_given, _)| *is_given) {
            return Err(Status::invalid_argument(format!("a claim of this driver cannot have {what}")));
        }
        let size = Size::read(request.capacity_range.unwrap_or_default())?;
        let parameters = Parameters::read(&request.name, &request.parameters)
            .map_err(|why| Status::invalid_argument(format!("StorageClass: {why}")))?;
        let volume_id = parameters.id.to_string();
        let _turn = self.pending.begin(volume_id.clone())?;
        // For this call, NOT_FOUND would mean that the dataSource is missing, and INVALID_ARGUMENT would slow the retries.
        let claim = self.claim(&parameters.id).map_err(|status| match status.code() {
            Code::NotFound => Status::failed_precondition(status.message()),
            _ => status,
        })?;
        let snapshot_id =
            content_source.as_ref().and_then(|it| it.snapshot.as_ref()).map(|it| it.snapshot_id.as_str());
        let order =
            Order { parameters: &parameters, size, snapshot_id, widest_access_mode: widest_mode(&accesses) };
        let capacity_bytes = claim.create(&order, |id| self.open_snapshot(id))?;
        let volume_context = [(APPLY_FS_GROUP.to_owned(), true.to_string())].into();
        Ok(CreateVolumeResponse {
            volume: Some(Volume { capacity_bytes, volume_id, volume_context, content_source }),
        })
    }

    fn delete(&self, request: DeleteVolumeRequest) -> Result<Empty, Status> {
        refuse_secrets(&request.secrets)?;
        let deleted = parse_id(&request.volume_id).and_then(|id| {
            // Only a PersistentVolume that was copied or written by hand spells an ID differently, as with a label.
            if id.to_string() != request.volume_id {
                return Err(claim::not_ours(&request.volume_id));
            }
            let _turn = self.pending.begin(id.to_string())?;
            self.claim(&id)?.delete()
        });
        match deleted {
            Err(status) if status.code() == Code::NotFound => {
                tracing::warn!("there is nothing to delete of {}: {}", request.volume_id, status.message());
                Ok(Empty {})
            }
            deleted => deleted.map(|()| Empty {}),
        }
    }

    fn expand(&self, request: ExpandRequest) -> Result<ExpandResponse, Status> {
        let size = Size::read(request.capacity_range.ok_or_else(|| missing("capacity range"))?)?;
        require("size", size.bytes() > 0)?;
        refuse_secrets(&request.secrets)?;
        let id = parse_id(&request.volume_id)?;
        let _turn = self.pending.begin(id.to_string())?;
        Ok(ExpandResponse { capacity_bytes: self.claim(&id)?.expand(size)? })
    }

    fn validate(&self, request: ValidateRequest) -> Result<ValidateResponse, Status> {
        let ValidateRequest { volume_id, volume_context, volume_capabilities, secrets } = request;
        require("volume capabilities", !volume_capabilities.is_empty())?;
        refuse_secrets(&secrets)?;
        let mut objection = Attributes::read(&volume_context).err();
        for capability in &volume_capabilities {
            objection = objection.or(Access::read(capability)?.err());
        }
        self.claim(&parse_id(&volume_id)?)?.confirm_existence()?;
        let confirmed = objection.is_none().then_some(Confirmed { volume_context, volume_capabilities });
        Ok(ValidateResponse { confirmed, message: objection.unwrap_or_default() })
    }
}
