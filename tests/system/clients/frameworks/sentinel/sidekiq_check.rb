# Sidekiq with `sentinels`, and otherwise its default settings. A round enqueues a job, and waits until a worker process has run it.

require "securerandom"
require "sidekiq"

SENTINELS = ENV.fetch("SENTINELS").split.map { |address| [:host, :port].zip(address.split(":")).to_h }
REDIS = { url: "redis://mymaster/2", sentinels: SENTINELS, role: :master }
REDIS[:password] = ENV["PASSWORD"] unless ENV.fetch("PASSWORD").empty?
Sidekiq.configure_client { |config| config.redis = REDIS }
Sidekiq.configure_server { |config| config.redis = REDIS }

class Answer
  include Sidekiq::Worker

  def perform(key)
    Sidekiq.redis { |redis| redis.lpush(key, "done") }
  end
end

unless Sidekiq.server?
  # `setpriv` ends the worker when this program is killed.
  spawn("setpriv", "--pdeathsig", "KILL", "sidekiq", "--require", File.expand_path(__FILE__), out: :err)
  $stdout.sync = true
  loop do
    begun, key = Time.now.to_f, SecureRandom.hex
    begin
      Answer.perform_async(key)
      puts begun if Sidekiq.redis { |redis| redis.blpop(key, timeout: 1) }
    rescue Redis::BaseError => error
      warn error.inspect
    end
    sleep 0.05
  end
end
