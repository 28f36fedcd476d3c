//! The result codes of a whole frame and of one command.

use sunstar_base::Index;

use crate::generated::client as schema;

macro_rules! fate {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* } else $(#[$other_doc:meta])* $other:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
            $(#[$other_doc])*
            $other(u8),
        }

        impl $name {
            /// Returns the code's wire value.
            #[must_use]
            pub const fn number(self) -> u8 {
                match self {
                    $(Self::$variant => schema::$name::$variant.0,)*
                    Self::$other(number) => number,
                }
            }

            /// Converts a wire value.
            #[must_use]
            pub const fn from_number(number: u8) -> Self {
                match schema::$name(number) {
                    $(schema::$name::$variant => Self::$variant,)*
                    _ => Self::$other(number),
                }
            }
        }
    };
}

fate! {
    /// The result of a whole frame. Except with `Ok`, `Unknown` and `Other`, the frame was not and will not be executed.
    Outcome {
        /// Each command has an answer of its own.
        Ok,
        /// This node does not lead the group; the reply's `leader` does, if it is not zero.
        NotLeader,
        /// This node holds no replica of the group.
        WrongGroup,
        /// The session is not, or no longer, open in the group.
        SessionExpired,
        /// A bounded queue is full; try again later.
        Overloaded,
        /// The frame could not be read; the reply's `detail` says why.
        Malformed,
        /// Another leader's entry has replaced the frame's entry in the log.
        Superseded,
        /// The group has reached its session limit.
        SessionsFull,
        /// None of the frame's commands fits in memory. Reads, and writes that do not grow the state, still work.
        MemoryFull,
        /// The frame may or may not have been executed.
        Unknown,
        /// The leader's disk is full; reads go on.
        DiskFull,
        /// The user may not run the commands whose answers say `Denied`.
        Denied,
    } else
    /// An unknown code from a newer server. The frame may or may not have been executed.
    Other
}

fate! {
    /// The result of one command in a frame whose outcome is `Ok`.
    Status {
        /// The command succeeded.
        Ok,
        /// Get, Delete: the key is absent.
        NotFound,
        /// `Compare`, `CompareAndSet`: the key holds something else; nothing was written.
        CompareFailed,
        /// The key's slot belongs to another group; nothing was done.
        WrongSlot,
        /// Increment: the value is not a decimal 64-bit integer.
        NotANumber,
        /// Increment: the sum leaves the 64-bit range.
        Overflow,
        /// The value would exceed the limit.
        ValueTooLarge,
        /// The command may have been executed, but its result is unavailable: its sequence is below `lowest_awaited`,
        /// or its reply does not fit the frame.
        Forgotten,
        /// The command's sequence number is too far above the session's oldest unanswered one (`lowest_awaited`).
        WindowExceeded,
        /// A command of this kind is not known here.
        UnknownCommand,
        /// The read's value was omitted, because earlier values filled the reply. The client should retry.
        ReplyFull,
        /// Another command of its atomic batch failed; nothing was done.
        Aborted,
        /// In a `Denied` frame: the user may not run this command.
        Denied,
        /// The command needs a string, and the key holds a collection; nothing was done.
        WrongType,
        /// A blocking call is waiting. The answer's `number` is the waiter's token.
        Waiting,
        /// The command needs more memory than a member of the group has; nothing was done.
        MemoryFull,
        /// A restore has closed the group; nothing was done.
        Restoring,
    } else
    /// An unknown code from a newer server.
    Other
}

/// One command's result, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The command's result code.
    pub status: Status,
    /// Append: the new length. Increment: the new value. Delete: 1 if the key existed. A call's first execution: its
    /// key hits in the lower half, and its misses in the upper half. Otherwise 0.
    pub number: i64,
    /// For a write, the log index of its first execution. For a read, the applied index.
    pub index: Index,
    /// The command's zero-based position in its log entry.
    pub position: u32,
}

impl Answer {
    pub(super) fn to_schema(self, value_length: usize) -> schema::Answer {
        let value_length = u32::try_from(value_length).expect("a value is at most a megabyte");
        let (status, index) = (self.status.number(), self.index.0);
        schema::Answer::new(self.number, index, self.position, value_length, status, &[0; 7])
    }

    #[inline]
    pub(super) fn from_schema(answer: &schema::Answer) -> Self {
        let (status, index) = (Status::from_number(answer.status()), Index(answer.index()));
        Self { status, number: answer.number(), index, position: answer.position() }
    }
}
