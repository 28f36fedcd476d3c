//! Pub/Sub commands.

use super::prelude::*;

family! {
    PubSub(PubSubCommand), Command::family_defaults("pubsub", Categories::empty());

    PSUBSCRIBE("psubscribe", -2, [PUBSUB NOSCRIPT LOADING STALE], Safe, "2.0.0",
        "Subscribes to all channels that match patterns.")
        { synopsis: "pattern ...", channels: ChannelArgs::Patterns }
    PUBLISH("publish", 3, [PUBSUB LOADING STALE FAST], Safe, "2.0.0", "Sends a message to a channel's subscribers.")
        { synopsis: "channel message", channels: ChannelArgs::First, in_scripts: ReplacedByCommand(Id::CALL_PUBLISH) }
    PUBSUB("pubsub", -2, [], Safe, "2.8.0", "A container for Pub/Sub commands.") {} [
        PUBSUB_CHANNELS("pubsub|channels", -2, [PUBSUB LOADING STALE], Safe, "2.8.0",
            "Lists the channels with subscribers.")
            { synopsis: "[pattern]" }
        PUBSUB_NUMPAT("pubsub|numpat", 2, [PUBSUB LOADING STALE], Safe, "2.8.0",
            "Counts the patterns with subscribers.") {}
        PUBSUB_NUMSUB("pubsub|numsub", -2, [PUBSUB LOADING STALE], Safe, "2.8.0",
            "Counts the subscribers of channels.")
            { synopsis: "[channel ...]" }
        PUBSUB_SHARDCHANNELS("pubsub|shardchannels", -2, [PUBSUB LOADING STALE], Safe, "7.0.0",
            "Lists the shard channels with subscribers.")
            { synopsis: "[pattern]" }
        PUBSUB_SHARDNUMSUB("pubsub|shardnumsub", -2, [PUBSUB LOADING STALE], Safe, "7.0.0",
            "Counts the subscribers of shard channels.")
            { synopsis: "[shardchannel ...]" }
        PUBSUB_HELP("pubsub|help", 2, [LOADING STALE], Safe, "6.2.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    PUNSUBSCRIBE("punsubscribe", -1, [PUBSUB NOSCRIPT LOADING STALE], Safe, "2.0.0", "Unsubscribes from patterns.")
        { synopsis: "[pattern ...]" }
    SPUBLISH("spublish", 3, [PUBSUB LOADING STALE FAST], Safe, "7.0.0",
        "Sends a message to a shard channel's subscribers.")
        { synopsis: "shardchannel message", shard_channels: &[first(Access::NOT_KEY)], channels: ChannelArgs::First,
          in_scripts: ReplacedByCommand(Id::CALL_SPUBLISH) }
    SSUBSCRIBE("ssubscribe", -2, [PUBSUB NOSCRIPT LOADING STALE], Safe, "7.0.0", "Subscribes to shard channels.")
        { synopsis: "shardchannel ...", shard_channels: &[keys_from_position(1, Access::NOT_KEY)], channels: ChannelArgs::All }
    SUBSCRIBE("subscribe", -2, [PUBSUB NOSCRIPT LOADING STALE], Safe, "2.0.0", "Subscribes to channels.")
        { synopsis: "channel ...", channels: ChannelArgs::All }
    SUNSUBSCRIBE("sunsubscribe", -1, [PUBSUB NOSCRIPT LOADING STALE], Safe, "7.0.0",
        "Unsubscribes from shard channels.")
        { synopsis: "[shardchannel ...]", shard_channels: &[keys_from_position(1, Access::NOT_KEY)] }
    UNSUBSCRIBE("unsubscribe", -1, [PUBSUB NOSCRIPT LOADING STALE], Safe, "2.0.0", "Unsubscribes from channels.")
        { synopsis: "[channel ...]" }
}
