//! The feature `protocols`: opens, serves and ends the listeners for NATS, MQTT and HTTP clients.

use std::io;
use std::sync::Arc;

use sinew_core::Budget;
use sinew_link::{Identity, ListenAddress, ServerTls, WebAcceptor};
use sinew_observe::{Readings, Route};
use sinew_peers::{Gateway, OnLeaf, WebEntrance};
use sinew_protocols::{
    CertificateField, Console, Listener, MqttConfig, OfflineLimits, Server, ServerConfig, SessionFileError, TlsConfig,
};
use sinew_survey::Survey;
use sinew_wire::MAX_PAYLOAD;
use tracing::warn;

use crate::handles::Handles;
use crate::health::Tasks;
use crate::live::history_view;
use crate::realm::Realm;
use crate::{Settings, StartError, StorageError, component_config};

/// The device list of a large Zigbee network has several MiB.
const MQTT_PAYLOAD: u64 = 16 << 20;

/// Bound listeners that do not accept yet.
#[derive(Debug)]
pub(crate) struct ProtocolListeners {
    listeners: Vec<Listener>,
    acceptor: WebAcceptor,
    tls: Option<TlsConfig>,
    config: ServerConfig,
    offline: OfflineLimits,
    suback_reasons: bool,
    mqtt_payload: usize,
}

impl ProtocolListeners {
    pub(crate) async fn bind(settings: &Settings, identity: &Identity) -> Result<Self, StartError> {
        let all = &settings.protocol_listeners;
        let mut tls = load_tls(settings).await.map_err(StartError::Certificate)?;
        if !all.iter().any(ListenAddress::is_tls) && tls.take().is_some() {
            warn!("tls.certificate is unused: it needs a nats+tls://, mqtts:// or https:// listener, not tls://");
        }
        let mut listeners = Vec::new();
        for address in all {
            let bound = Listener::bind(address, all, tls.as_ref()).await.map(|bound| bound.behind(settings.proxies()));
            listeners.push(bound.map_err(|cause| StartError::Protocol { address: address.clone(), cause })?);
        }
        let advertise =
            settings.protocol_advertise.iter().chain(listeners.iter().map(Listener::address)).cloned().collect();
        if let Some(address) = local_http(settings) {
            match Listener::bind(&address, &[], None).await {
                Ok(listener) => listeners.push(listener),
                Err(error) => warn!(%address, %error, "starting without HTTP; set http.local_port to a free port"),
            }
        }
        let config = ServerConfig {
            name: settings.node_name(),
            advertise,
            origins: settings.http_origins.clone(),
            expected_peers: 0,
            store_timeout: settings.protocol_store_timeout,
            open_monitoring: settings.open_monitoring,
        };
        let offline = OfflineLimits {
            messages: settings.mqtt_offline_messages,
            bytes: component_config::bytes(settings.mqtt_offline_bytes),
            qos0: settings.mqtt_offline_qos0,
        };
        let mqtt_payload = component_config::bytes(mqtt_payload(settings));
        let acceptor = WebAcceptor::new(identity, component_config::link(settings)).map_err(StartError::Certificate)?;
        Ok(Self {
            listeners,
            acceptor,
            tls,
            config,
            offline,
            mqtt_payload,
            suback_reasons: settings.mqtt_suback_reasons,
        })
    }

    /// Where a browser finds the console: at an advertised address, or else at a listener.
    pub(crate) fn console(&self) -> Option<String> {
        let all = self.config.advertise.iter().chain(self.listeners.iter().map(Listener::address));
        all.filter(|address| address.scheme().starts_with("http")).map(ToString::to_string).next()
    }

    /// Restores the saved MQTT sessions. Call it before any client can publish.
    pub(crate) async fn open(
        self,
        settings: &Settings,
        gateway: &Gateway,
        realm: &Realm,
        budget: &Arc<Budget>,
    ) -> Result<Protocols, StorageError> {
        let Self { listeners, acceptor, tls, config, offline, mqtt_payload, suback_reasons } = self;
        if listeners.is_empty() {
            return Ok(Protocols { listeners, acceptor, tls, server: None });
        }
        let mut message = gateway.config().message;
        message.payload = mqtt_payload;
        let mqtt = MqttConfig { message, offline, budget: Arc::clone(budget), suback_reasons };
        let expected_peers = realm.others.as_ref().map_or(0, |others| others.expected);
        let server = Server::new(gateway, ServerConfig { expected_peers, ..config }, mqtt);
        if let Some(data_dir) = settings.data_dir.clone() {
            let opened = server.open_sessions(data_dir).await;
            opened.map_err(|SessionFileError { path, source }| StorageError::Sessions { path, source })?;
        }
        Ok(Protocols { listeners, acceptor, tls, server: Some(server) })
    }
}

/// Bound listeners and their server, which a node without such listeners lacks.
#[derive(Debug)]
pub(crate) struct Protocols {
    listeners: Vec<Listener>,
    acceptor: WebAcceptor,
    tls: Option<TlsConfig>,
    pub(crate) server: Option<Server>,
}

impl Protocols {
    /// With the real ports.
    pub(crate) fn addresses(&self) -> Vec<ListenAddress> {
        self.listeners.iter().map(|listener| listener.address().clone()).collect()
    }

    /// Starts accepting. Also returns the routes for the admin server.
    pub(crate) fn serve(
        self,
        handles: &Arc<Handles>,
        survey: Survey,
        on_leaf: OnLeaf,
        readings: &Readings,
        tasks: &mut Tasks,
    ) -> (ProtocolServer, Vec<Route>) {
        let tls = self.tls;
        let help = "When tls.certificate expires, in seconds since 1970, or 0 if no listener uses it";
        readings
            .gauge("tls_certificate_until", help, move || tls.as_ref().and_then(TlsConfig::valid_until).unwrap_or(0));

        let Some(server) = self.server else { return (ProtocolServer(None), Vec::new()) };
        server.export(readings);
        let entrance = WebEntrance::new(handles.gateway.clone(), self.acceptor, on_leaf, handles.open);
        let console = Arc::new(Console {
            survey,
            entrance,
            viewers: handles.viewers.clone(),
            history: history_view(handles),
            health: handles.health.clone(),
        });
        for (listener, address) in self.listeners.into_iter().zip(&handles.protocol_addresses) {
            tasks.add_listener(&handles.health, address, server.serve(listener, Arc::clone(&console)));
        }
        let routes = server.admin_routes();
        (ProtocolServer(Some(server)), routes)
    }
}

/// The server of listeners that accept.
#[derive(Debug)]
pub(crate) struct ProtocolServer(Option<Server>);

impl ProtocolServer {
    /// Stops accepting HTTP connections, and waits for the responses that are due. Cancel safe.
    pub(crate) async fn finish_requests(&self) {
        if let Some(server) = &self.0 {
            server.finish_requests().await;
        }
    }
}

/// The listener of `http.local_port`, unless an HTTP listener is configured.
fn local_http(settings: &Settings) -> Option<ListenAddress> {
    let is_configured = settings.protocol_listeners.iter().any(|address| address.scheme().starts_with("http"));
    settings.http_local_port.filter(|_| !is_configured).map(ListenAddress::local_http)
}

/// The largest payload that an MQTT client may publish.
fn mqtt_payload(settings: &Settings) -> u64 {
    match (settings.mqtt_max_message_bytes, settings.limits.max_message_bytes) {
        (0, all) if all == MAX_PAYLOAD as u64 => (settings.limits.queue_memory / 4).clamp(all, MQTT_PAYLOAD),
        (0, all) => all,
        (own, _) => own,
    }
}

async fn load_tls(settings: &Settings) -> io::Result<Option<TlsConfig>> {
    let Some((certificate, key)) = settings.tls_certificate.clone().zip(settings.tls_key.clone()) else {
        return Ok(None);
    };
    let load = |client_ca: Option<std::path::PathBuf>| {
        let certificate = certificate.clone();
        let key = key.clone();
        tokio::task::spawn_blocking(move || ServerTls::load(&certificate, &key, client_ca.as_deref()))
    };

    let server = load(settings.tls_client_ca.clone()).await??;
    let verifies_clients = settings.tls_client_ca.is_some();
    let only_on = match settings.tls_client_ca_ports.as_slice() {
        [] => None,
        ports => Some((ports.into(), load(None).await??)),
    };

    let fields = settings.tls_login.iter().map(|field| CertificateField::parse(field));
    let login = fields.collect::<Result<_, _>>().map_err(io::Error::other)?;
    let login_ports = settings.tls_login_ports.as_slice().into();
    Ok(Some(TlsConfig { server, verifies_clients, only_on, login, login_ports }))
}
