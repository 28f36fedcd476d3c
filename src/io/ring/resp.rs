//! Redis clients: carries out what their gateway asks for.

use sunstar_base::{ConnectionId, CoreId};
use sunstar_peering::Ending;
use sunstar_reactor::Input;
use sunstar_resp::{Output, TransportOutput};
use sunstar_wire::pubsub::ToGateway;

use super::authentication::EditAsker;
use super::core::Core;
use super::dialling::Caller;
use super::letter::Letter;
use super::resp_listener::figures_of;
use super::role::CloseReason;
use super::sockets::Token;
use crate::system::allocator;

impl Core {
    pub(super) fn resp_connected(&mut self, token: Token) {
        let (Some(socket), Some(listener)) = (self.sockets.get(token), &mut self.resp) else {
            return;
        };
        let address = socket.address;
        if let Err(error) = socket.keep_alive(listener.transport.gateway.keepalive_seconds()) {
            tracing::warn!(core = %self.id, %address, %error, "a client may be gone unnoticed");
        }
        let (local, elsewhere) =
            (socket.local_address().unwrap_or(address), listener.clients_elsewhere(&self.node));
        listener.transport.gateway.connected(
            ConnectionId(token.0),
            (address, local),
            elsewhere,
            self.now,
        );
        listener.tell_clients(&self.node);
    }

    pub(super) fn resp_closed(&mut self, token: Token) {
        if let Some(listener) = &mut self.resp {
            listener.transport.gateway.closed(ConnectionId(token.0));
            listener.tell_clients(&self.node);
        }
    }

    pub(super) fn pass_to_gateway(&mut self, message: ToGateway) {
        if let Some(listener) = &mut self.resp {
            listener
                .transport
                .gateway
                .brokered_with(message, self.now, &|| figures_of(&self.reactor));
        } else if let Some(answer) = message.unserved() {
            self.step(Input::PubSub(answer));
        }
    }

    pub(super) fn pump_gateway(&mut self) {
        while let Some(listener) = &mut self.resp
            && let Some(output) = listener.transport.poll(self.now, &|| figures_of(&self.reactor))
        {
            match output {
                TransportOutput::Gateway(output) => self.obey_gateway(output),
                TransportOutput::Local(connection) => {
                    self.stepped = true;
                    listener.transport.lend_frames(connection, |frame| {
                        self.reactor.step(self.now, Input::ClientFrame { connection, frame });
                    });
                }
                TransportOutput::LocalClosed(connection) => {
                    self.step(Input::ClientClosed { connection });
                }
                TransportOutput::Dial(connection, name) => {
                    self.count_dial(connection, &name);
                    self.dialler.look_up(Caller::Gateway(connection), name);
                }
                TransportOutput::Forward(token, bytes) => self.send(token, bytes),
                TransportOutput::HangUp(token) => self.close(token, &Ending::Superseded.into()),
            }
        }
    }

    fn obey_gateway(&mut self, output: Output) {
        match output {
            Output::Send { connection, bytes } => self.reply(connection, bytes),
            Output::Deliver { connection, bytes } => self.deliver(Token(connection.0), bytes),
            Output::Pause { connection } | Output::Resume { connection } => {
                if let Some(socket) = self.sockets.get_mut(Token(connection.0)) {
                    socket.is_paused = matches!(output, Output::Pause { .. });
                }
            }
            Output::Close { connection } => {
                self.close_when_sent(Token(connection.0), "as agreed".to_owned());
            }
            Output::Cut { connection, reason } => {
                self.close(Token(connection.0), &CloseReason::Gateway(reason));
            }
            Output::Hold { connection, bytes } => {
                if let Some(socket) = self.sockets.get_mut(Token(connection.0)) {
                    socket.hold_aside(bytes);
                }
            }
            Output::Tell { core, message } => {
                self.mesh.send(CoreId(core), Letter::Resp(Box::new(message)));
            }
            Output::EditUsers { ticket, request } if self.id == CoreId(0) => {
                self.edit_users(EditAsker::Gateway(self.id, ticket), *request);
            }
            Output::EditUsers { ticket, request } => {
                self.mesh.send(CoreId(0), Letter::EditUsers { ticket, request });
            }
            Output::Export { ticket, connection } => self.begin_export(ticket, connection),
            Output::Purge => allocator::purge(),
            Output::KeepData { until } => self.step(Input::KeepData { until }),
            Output::TellChanges { wanted } => self.step(Input::TellChanges { wanted }),
            Output::PubSub(message) => self.step(Input::PubSub(message)),
            Output::Core(_) => unreachable!("the transport routes the client core"),
        }
    }
}
