//! Performs the I/O that the gateway requests for Redis clients.

use sunstar_base::{ConnectionId, CoreId};
use sunstar_peering::PeerCloseReason;
use sunstar_reactor::Input;
use sunstar_resp::{Output, TransportOutput};
use sunstar_wire::pubsub::ToGateway;

use super::authentication::UserEditOrigin;
use super::core::CoreLoop;
use super::dialling::DialOrigin;
use super::mesh_message::MeshMessage;
use super::resp_listener::core_stats;
use super::role::CloseReason;
use super::sockets::Token;
use crate::system::allocator;

impl CoreLoop {
    pub(super) fn on_resp_connected(&mut self, token: Token) {
        let (Some(socket), Some(listener)) = (self.sockets.get(token), &mut self.gateway) else {
            return;
        };
        let address = socket.address;
        if let Err(error) = socket.enable_keepalive(listener.transport.gateway.keepalive_seconds())
        {
            tracing::warn!(core = %self.id, %address, %error, "a client may be gone unnoticed");
        }
        let (local, elsewhere) =
            (socket.local_address().unwrap_or(address), listener.other_core_clients(&self.node));
        let connection = ConnectionId(token.0);
        listener.transport.gateway.on_connect(connection, (address, local), elsewhere, self.now);
        listener.publish_client_count(&self.node);
    }

    pub(super) fn on_resp_closed(&mut self, token: Token) {
        if let Some(listener) = &mut self.gateway {
            listener.transport.gateway.on_close(ConnectionId(token.0));
            listener.publish_client_count(&self.node);
        }
    }

    pub(super) fn pass_to_gateway(&mut self, message: ToGateway) {
        if let Some(listener) = &mut self.gateway {
            let gateway = &mut listener.transport.gateway;
            gateway.on_broker_message_with_stats(message, self.now, &|| core_stats(&self.reactor));
        } else if let Some(answer) = message.empty_response() {
            self.step(Input::PubSub(answer));
        }
    }

    pub(super) fn drain_gateway_output(&mut self) {
        while let Some(listener) = &mut self.gateway
            && let Some(output) = listener.transport.poll(self.now, &|| core_stats(&self.reactor))
        {
            match output {
                TransportOutput::Gateway(output) => self.handle_gateway_output(output),
                TransportOutput::ToLocalReactor(connection) => {
                    self.reactor_has_input = true;
                    listener.transport.visit_frames(connection, |frame| {
                        self.reactor.step(self.now, Input::ClientFrame { connection, frame });
                    });
                }
                TransportOutput::LocalConnectionClosed(connection) => {
                    self.step(Input::ClientClosed { connection });
                }
                TransportOutput::Dial(connection, name) => {
                    self.record_dial_attempt(connection, &name);
                    self.dialler.look_up(DialOrigin::Gateway(connection), name);
                }
                TransportOutput::SendToRemote(token, bytes) => self.send(token, bytes),
                TransportOutput::CloseRemote(token) => {
                    self.close(token, &PeerCloseReason::Superseded.into());
                }
            }
        }
    }

    fn handle_gateway_output(&mut self, output: Output) {
        match output {
            Output::Send { connection, bytes } => self.reply(connection, bytes),
            Output::SendAndReportWritten { connection, bytes } => {
                self.send_resp_replies(Token(connection.0), bytes);
            }
            Output::PauseReading { connection } | Output::ResumeReading { connection } => {
                if let Some(socket) = self.sockets.get_mut(Token(connection.0)) {
                    socket.is_paused = matches!(output, Output::PauseReading { .. });
                }
            }
            Output::Spool(task) => self.disk.spools.submit(task),
            Output::Close { connection } => {
                self.close_when_sent(Token(connection.0), "as agreed".to_owned());
            }
            Output::Disconnect { connection, reason } => {
                self.close(Token(connection.0), &CloseReason::ByGateway(reason));
            }
            Output::ToCore { core, message } => {
                self.mesh.send(CoreId(core), MeshMessage::ToGateway(Box::new(message)));
            }
            Output::EditUsers { request_id, request } if self.id == CoreId(0) => {
                let (author, edit) = *request;
                self.edit_users(UserEditOrigin::Gateway(self.id, request_id), author, edit);
            }
            Output::EditUsers { request_id, request } => {
                self.mesh.send(CoreId(0), MeshMessage::EditUsers { request_id, request });
            }
            Output::ExportRdb { request_id, connection } => {
                self.queue_export(request_id, connection);
            }
            Output::PurgeMemory => allocator::release_free_pages(),
            Output::PauseKeyRemoval { until } => self.step(Input::ClientsPaused { until }),
            Output::ReportKeyChanges { enabled } => self.step(Input::TrackKeyChanges { enabled }),
            Output::PubSub(message) => self.step(Input::PubSub(message)),
            Output::EmbeddedClientIo(_) => unreachable!("the transport routes the client core"),
        }
    }
}
