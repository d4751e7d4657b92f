//! How the writer ends a segment, a generation and the log.

use super::{LogFailed, Step, Writer};
use crate::commitlog::frame::{self, FrameKind, SegmentId};
use crate::commitlog::prepare;

impl Writer {
    /// Ends the open segment. A seal means that nothing is missing from it.
    pub(super) async fn seal(&mut self) -> Result<(), LogFailed> {
        let Some(mut open) = self.open.take() else { return Ok(()) };
        self.log.0.state.borrow_mut().place.offset = None;
        let header = frame::encode_header(open.id, self.number, FrameKind::Seal, &[]);
        self.number += 1;

        let end = open.offset + header.len() as u64;
        let mut is_durable = false;

        loop {
            let sealed = async {
                if !is_durable {
                    open.file.append(header.to_vec(), open.offset).await.0?;
                    is_durable = open.file.is_direct();
                }
                open.file.file().truncate(end).await?;
                open.file.file().sync_all().await
            };
            match sealed.await {
                Ok(()) => break,
                Err(error) => self.wait_for_space(Step::Seal, &error).await?,
            }
        }

        self.log.note_space();
        open.file.close().await.map_err(|e| self.failure("seal", &e))?;
        self.unsynced = false;
        Ok(())
    }

    /// Seals the generation; the next frame begins another one. It has a frame, since an empty one
    /// is never cut off.
    pub(super) async fn end_generation(&mut self) -> Result<(), LogFailed> {
        self.seal().await?;
        let last = SegmentId { seq: self.next.seq - 1, ..self.next };
        self.generation = self.next.seq;
        let mut state = self.log.0.state.borrow_mut();
        state.place.is_ending = false;
        state.generations.sealed(last);
        drop(state);
        self.log.0.done.notify_waiters();
        Ok(())
    }

    /// Seals the open segment. The next frame begins another one of the same generation.
    pub(super) async fn end_segment(&mut self) -> Result<(), LogFailed> {
        self.seal().await?;
        let last = self.next.seq.checked_sub(1).map(|seq| SegmentId { seq, ..self.next });
        let mut state = self.log.0.state.borrow_mut();
        state.place.is_ending = false;
        state.generations.split(last);
        drop(state);
        self.log.0.done.notify_waiters();
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<(), LogFailed> {
        self.seal().await?;
        let Some(prepared) = self.log.take_next().await else { return Ok(()) };
        if let Err(error) =
            prepare::keep_for_next_run(self.log.options(), self.next, prepared).await
        {
            // The file is empty; the next run reuses it under its current name.
            tracing::debug!(%error, "cannot rename the unused next segment of the commit log");
        }
        Ok(())
    }
}
