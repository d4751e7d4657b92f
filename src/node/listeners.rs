//! Reserves the addresses of all listeners before the cores start.

use m3_config::{Config, ListenerKind};
use m3_io::IoError;
use m3_io::held::StartupWait;
use m3_io::net::{Reservation, UdpReservation, has_ipv6_loopback};
use std::net::SocketAddr;

/// Where a node listens, with the ports that the system has chosen.
#[derive(Debug, Default)]
pub struct Listeners {
    all: Vec<(ListenerKind, SocketAddr)>,
    /// Reservations of the UDP addresses, held until a core has bound them.
    packets: Vec<UdpReservation>,
}

impl Listeners {
    /// Also returns the reservations of the TCP addresses, which are held while the node runs.
    pub(super) fn reserve(
        config: &Config,
        patience: &mut StartupWait,
    ) -> Result<(Self, Vec<Reservation>), IoError> {
        let mut listeners = Self::default();
        let mut reserved = Vec::new();
        for (kind, wanted) in config.listeners(has_ipv6_loopback()) {
            let reservation = patience.until_free(|| Reservation::take(wanted))?;
            let addr = reservation.addr();
            if kind.takes_packets() {
                listeners.packets.push(patience.until_free(|| UdpReservation::take(addr))?);
            }
            listeners.all.push((kind, addr));
            reserved.push(reservation);
        }
        Ok((listeners, reserved))
    }

    pub(super) fn all(&self) -> &[(ListenerKind, SocketAddr)] {
        &self.all
    }

    /// The addresses of one kind, the main one first.
    pub fn of(&self, kind: ListenerKind) -> impl Iterator<Item = SocketAddr> {
        self.all.iter().filter(move |(own, _)| *own == kind).map(|(_, addr)| *addr)
    }

    /// The main address of the API.
    #[must_use]
    pub fn api(&self) -> SocketAddr {
        self.of(ListenerKind::API).next().expect("every node has an API")
    }

    pub(super) fn release_packets(&self) {
        self.packets.iter().for_each(UdpReservation::release);
    }
}
