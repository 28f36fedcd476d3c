//! Fates: of a frame and of one command.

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
            /// As the wire has it.
            #[must_use]
            pub const fn number(self) -> u8 {
                match self {
                    $(Self::$variant => schema::$name::$variant.0,)*
                    Self::$other(number) => number,
                }
            }

            /// From the wire.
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
    /// The fate of a whole frame. All but `Ok`, `Unknown` and `Other` mean: did not and will not happen.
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
        /// Another leader's entry took the place of this one.
        Superseded,
        /// The group holds as many sessions as it may.
        SessionsFull,
        /// None of its commands has room in memory. Reads, and writes that do not grow the state, go on.
        MemoryFull,
        /// May or may not have happened.
        Unknown,
        /// The leader's disk is full; reads go on.
        DiskFull,
        /// The user may not run the commands whose answers say `Denied`.
        Denied,
    } else
    /// From a newer server: may or may not have happened.
    Other
}

fate! {
    /// The fate of one command of an `Ok` frame.
    Status {
        /// Done.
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
        /// It may have been executed, but its result cannot be told: the sequence lies below `lowest_awaited`, or
        /// its reply does not fit the frame.
        Forgotten,
        /// The sequence lies too far above `lowest_awaited`.
        WindowExceeded,
        /// A command of this kind is not known here.
        UnknownCommand,
        /// Get: it was read, but the values before it filled the reply; ask again.
        ReplyFull,
        /// Another command of its atomic batch failed; nothing was done.
        Aborted,
        /// In a `Denied` frame: the user may not run this command.
        Denied,
        /// The command needs a string, and the key holds a collection; nothing was done.
        WrongType,
        /// A call left its client waiting; the number is the waiter's token.
        Waiting,
        /// It needs more memory than a member of the group has; nothing was done.
        MemoryFull,
    } else
    /// From a newer server.
    Other
}

/// One command's result but for the value read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// What became of the command.
    pub status: Status,
    /// Append: the new length. Increment: the new value. Delete: 1 if it existed. Call, the first time: in the lower
    /// half how many keys it read, in the upper half how many it looked for in vain. Otherwise 0.
    pub number: i64,
    /// A write's entry, of its first execution; a read's applied index.
    pub index: Index,
    /// The command's place within that entry, from 0.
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
        Self {
            status: Status::from_number(answer.status()),
            number: answer.number(),
            index: Index(answer.index()),
            position: answer.position(),
        }
    }
}
