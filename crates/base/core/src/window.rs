/// The peer returned more credit than was spent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{granted} bytes of credit returned, only {outstanding} were outstanding")]
pub struct Overgranted {
    /// The credit returned.
    pub granted: u64,
    /// The most that it could have returned.
    pub outstanding: u64,
}

/// The peer sent more than its credit allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{outstanding} bytes are outstanding, but the window allows only {allowed}")]
pub struct Overrun {
    /// Bytes outstanding, including the excess.
    pub outstanding: u64,
    /// The limit on outstanding bytes.
    pub allowed: u64,
}

/// The sender's half of a credit window, in bytes.
///
/// The sender may send while [`SendWindow::available`] is above zero. It may overdraw the window by one message, so
/// that a message larger than the window can pass.
#[derive(Debug, Clone, Copy, Default)]
pub struct SendWindow {
    size: u64,
    /// Sent, and credit not yet returned.
    outstanding: u64,
}

impl SendWindow {
    /// A fully available window of `size` bytes. Size 0 never lets anything pass.
    pub const fn new(size: u64) -> Self {
        Self { size, outstanding: 0 }
    }

    /// Bytes that may be sent now.
    pub const fn available(&self) -> u64 {
        self.size.saturating_sub(self.outstanding)
    }

    /// Bytes sent for which credit has not returned.
    pub const fn outstanding(&self) -> u64 {
        self.outstanding
    }

    /// Records sent bytes.
    pub const fn spend(&mut self, bytes: usize) {
        self.outstanding = self.outstanding.saturating_add(bytes as u64);
    }

    /// Takes returned credit. Returning more than is outstanding is the peer's error and changes nothing.
    pub const fn grant(&mut self, bytes: u64) -> Result<(), Overgranted> {
        let Some(left) = self.outstanding.checked_sub(bytes) else {
            return Err(Overgranted { granted: bytes, outstanding: self.outstanding });
        };
        self.outstanding = left;
        Ok(())
    }
}

/// The receiver's half of a credit window. It adds up consumed bytes and decides when to return them as credit.
#[derive(Debug, Clone, Copy)]
pub struct ReceiveWindow {
    size: u64,
    /// How far the sender may overdraw.
    max_message: u64,
    /// Received, and credit not yet returned.
    outstanding: u64,
    /// The part of `outstanding` that was consumed.
    consumed: u64,
}

impl ReceiveWindow {
    /// A window of `size` bytes, which a message of at most `max_message` bytes may overdraw.
    pub const fn new(size: u64, max_message: u64) -> Self {
        Self { size, max_message, outstanding: 0, consumed: 0 }
    }

    /// Records received bytes. Fails, without any change, if the sender had no credit for them.
    pub const fn receive(&mut self, bytes: u64) -> Result<(), Overrun> {
        self.receive_within(bytes, self.max_message)
    }

    /// As [`Self::receive`], for a single message whose size was checked. It may be larger than `max_message`.
    pub const fn receive_one(&mut self, bytes: u64) -> Result<(), Overrun> {
        self.receive_within(bytes, if bytes > self.max_message { bytes } else { self.max_message })
    }

    const fn receive_within(&mut self, bytes: u64, overdraw: u64) -> Result<(), Overrun> {
        let outstanding = self.outstanding.saturating_add(bytes);
        let allowed = self.size.saturating_add(overdraw);
        if outstanding > allowed {
            return Err(Overrun { outstanding, allowed });
        }
        self.outstanding = outstanding;
        Ok(())
    }

    /// Records consumed bytes, capped to those received. Returns the credit to send once it reaches half a window.
    pub const fn consume(&mut self, bytes: u64) -> Option<u64> {
        let consumed = self.consumed.saturating_add(bytes);
        self.consumed = if consumed < self.outstanding { consumed } else { self.outstanding };
        if self.consumed >= self.size / 2 { self.flush() } else { None }
    }

    /// The credit to send back now, however little; `None` when there is none.
    pub const fn flush(&mut self) -> Option<u64> {
        let grant = self.consumed;
        if grant == 0 {
            return None;
        }
        // Never below zero: `consumed` is a part of `outstanding`.
        self.outstanding -= grant;
        self.consumed = 0;
        Some(grant)
    }

    /// Bytes received for which credit has not been returned.
    pub const fn outstanding(&self) -> u64 {
        self.outstanding
    }
}
