//! Table of pending requests.

use quorate_core::Ticket;

/// Pending requests by id.
///
/// An id consists of a slot's index and generation. So the id of an answered request does not match the next request in
/// the same slot.
#[derive(Debug)]
pub struct PendingRequests<T> {
    slots: Vec<Slot<T>>,
    /// Index of the first free slot, or the number of slots if none is free.
    free: u32,
    open: usize,
}

#[derive(Debug)]
struct Slot<T> {
    generation: u32,
    content: Content<T>,
}

#[derive(Debug)]
enum Content<T> {
    Pending(T),
    /// Holds the index of the next free slot.
    Free(u32),
}

impl<T> Default for PendingRequests<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> PendingRequests<T> {
    /// Creates an empty table.
    pub const fn new() -> Self {
        Self {
            slots: Vec::new(),
            free: 0,
            open: 0,
        }
    }

    /// Adds a request and returns its id.
    pub fn insert(&mut self, request: T) -> Ticket {
        let index = self.free;
        self.open += 1;
        let content = Content::Pending(request);
        if let Some(slot) = self.slots.get_mut(index as usize) {
            let Content::Free(next) = std::mem::replace(&mut slot.content, content) else {
                unreachable!("the list of free slots holds free ones")
            };
            self.free = next;
            return ticket(slot.generation, index);
        }
        self.slots.push(Slot {
            generation: 0,
            content,
        });
        self.free = self.slots.len() as u32;
        ticket(0, index)
    }

    /// Removes and returns the request, if it is still pending.
    pub fn take(&mut self, ticket: Ticket) -> Option<T> {
        let index = ticket.0 as u32;
        let slot = self.slots.get_mut(index as usize)?;
        let current = u64::from(slot.generation) == ticket.0 >> 32;
        if !current || matches!(slot.content, Content::Free(_)) {
            return None;
        }
        let content = std::mem::replace(&mut slot.content, Content::Free(self.free));
        slot.generation = slot.generation.wrapping_add(1);
        self.free = index;
        self.open -= 1;
        match content {
            Content::Pending(request) => Some(request),
            Content::Free(_) => unreachable!("looked at above"),
        }
    }

    /// Returns the number of pending requests.
    pub(crate) const fn open(&self) -> usize {
        self.open
    }
}

fn ticket(generation: u32, index: u32) -> Ticket {
    Ticket(u64::from(generation) << 32 | u64::from(index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_finds_its_request_once() {
        let mut waiting = PendingRequests::new();
        let tickets: Vec<_> = (0..5).map(|number| waiting.insert(number)).collect();
        assert_eq!(waiting.take(tickets[3]), Some(3));
        assert_eq!(waiting.take(tickets[3]), None);
        assert_eq!(waiting.open(), 4);
    }

    #[test]
    fn a_slot_is_let_again_under_another_ticket() {
        let mut waiting = PendingRequests::new();
        let tickets: Vec<_> = (0..3).map(|number| waiting.insert(number)).collect();
        waiting.take(tickets[0]);
        waiting.take(tickets[2]);
        let again = [waiting.insert(10), waiting.insert(11), waiting.insert(12)];
        assert_eq!(
            waiting.take(tickets[2]),
            None,
            "its slot holds another request"
        );
        assert_eq!(
            again.map(|ticket| waiting.take(ticket)),
            [Some(10), Some(11), Some(12)]
        );
        assert_eq!(waiting.slots.len(), 4);
        assert_eq!(waiting.take(tickets[1]), Some(1));
        assert_eq!(waiting.open(), 0);
    }
}
