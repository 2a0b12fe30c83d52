//! The codec of a connected session.

use std::pin::Pin;
use std::time::Instant;

use bytes::BytesMut;
use sinew_core::session::{Codec, Item, Session};
use sinew_mqtt::MqttCodec;
use sinew_wire::Refusal;

use super::barrier::SaveBarrier;
use super::fill::Filling;
use super::saver::Saver;

/// A codec that saves what its connected client changes, and fills its gaps.
pub(super) struct Saving<'a> {
    pub(super) codec: &'a mut MqttCodec,
    pub(super) saver: &'a mut Saver,
    pub(super) filling: Option<&'a mut Filling>,
    pub(super) barrier: &'a SaveBarrier,
}

impl Codec for Saving<'_> {
    fn read(
        &mut self,
        input: &[u8],
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) -> Result<usize, Refusal> {
        self.codec.read(input, session, output, now).inspect(|_| self.saver.follow(self.codec, now))
    }

    fn is_paused(&self) -> bool {
        self.codec.is_paused()
    }

    fn awaits_realm(&self) -> bool {
        self.codec.awaits_realm()
    }

    fn realm_answered(&mut self, is_known: bool) {
        self.codec.realm_answered(is_known);
    }

    #[inline]
    fn before_output(&mut self) -> Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>> {
        if !self.codec.must_save_first() {
            return None;
        }

        self.saver.save(self.codec);
        Some(Box::pin(async move {
            self.barrier.pass().await;
            self.codec.note_saved();
        }))
    }

    fn write(&mut self, item: Item<'_>, session: &mut impl Session, output: &mut BytesMut, now: Instant) {
        self.codec.write(item, session, output, now);
    }

    fn write_held(&mut self, session: &mut impl Session, output: &mut BytesMut, now: Instant) -> bool {
        let Some(filling) = &mut self.filling else { return self.codec.write_held(session, output, now) };
        filling.tend(self.codec, now);
        let has_more = self.codec.write_held(session, output, now);
        filling.count(self.codec);
        has_more
    }

    fn room(&self) -> usize {
        self.codec.room()
    }

    fn deadline(&self) -> Option<Instant> {
        let earlier = |a: Option<Instant>, b: Option<Instant>| b.map_or(a, |b| Some(a.map_or(b, |a| a.min(b))));
        earlier(self.codec.deadline(), earlier(self.saver.deadline(self.codec), self.codec.fill_deadline()))
    }

    fn tick(&mut self, output: &mut BytesMut, now: Instant) -> Result<(), Refusal> {
        self.filling.iter_mut().for_each(|filling| filling.tend(self.codec, now));
        self.saver.follow(self.codec, now);
        self.codec.tick(output, now)
    }

    fn excuse_silence(&mut self, now: Instant) {
        self.codec.excuse_silence(now);
    }

    fn close(&mut self, reason: &Refusal, output: &mut BytesMut) {
        self.codec.close(reason, output);
    }
}
