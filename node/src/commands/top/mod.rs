//! `sinew top`: a live view of the realm in the terminal.

mod cells;
mod columns;
mod draw;
mod feed;
#[cfg(test)]
mod fixtures;
mod inventory;
mod model;
mod names;
mod once;
mod screen;
mod table;
mod views;

use std::io::{self, IsTerminal};
use std::time::Duration;

use crossterm::event::{Event, EventStream};
use futures::StreamExt;
use tokio::sync::mpsc;

use self::feed::Update;
use self::model::{Go, Link, Model};
use self::screen::Screen;
use super::admin::{Admin, Live};
use super::signals::Signals;
use crate::cli::{Common, Top};
use crate::exit::Code;
use crate::output::Output;

/// Frames queued for the screen. When the queue is full, the node skips frames.
const WAITING: usize = 2;

/// Longest interval between redraws.
const REDRAW: Duration = Duration::from_secs(1);

pub(crate) async fn run(top: Top, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(top.admin, &common).await?;
    // Scripts and pipes get a snapshot.
    if top.once || output.is_json() || !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        return once::run(&admin, common.timeout(), output).await;
    }
    // Connect before switching to the alternate screen, so that an error stays visible.
    let live = Live::connect(&admin, common.timeout()).await?;
    let mut signals = Signals::listen()?;
    let (updates, heard) = mpsc::channel(WAITING);
    let model = Model::new(admin.address.clone());
    let following = tokio::spawn(feed::follow(admin, common.timeout(), live, updates));
    let screen = Screen::open()?;
    let ended = tokio::select! {
        ended = show(screen, model, heard) => ended,
        () = signals.next() => Ok(()),
    };
    following.abort();
    ended.map(|()| Code::Ok).map_err(Into::into)
}

/// Draws updates and handles keys until the user quits.
async fn show(mut screen: Screen, mut model: Model, mut heard: mpsc::Receiver<Update>) -> io::Result<()> {
    let mut keys = EventStream::new();
    let mut redraw = tokio::time::interval(REDRAW);
    loop {
        tokio::select! {
            updates = heard.recv() => match updates {
                Some(Update::Frame(frame)) => model.take(*frame),
                Some(Update::Lost(reason)) => model.link = Link::Lost(reason),
                None => return Ok(()),
            },
            event = keys.next() => match event.transpose()? {
                Some(Event::Key(key)) if model.key(key) == Go::Quit => return Ok(()),
                Some(_) => {}
                None => return Ok(()),
            },
            _ = redraw.tick() => {}
        }
        screen.show(&mut model)?;
    }
}
