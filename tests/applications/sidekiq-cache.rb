# Sidekiq loses no job while a cache beside it is overwritten.
require "sidekiq"
require "sidekiq/api"

JOBS = 500
URL = ENV["REDIS_URL"]
Sidekiq.configure_client { |config| config.redis = { url: URL } }
Sidekiq.configure_server do |config|
  config.redis = { url: URL }
  config.options[:poll_interval_average] = 1 # Seconds between looks for scheduled jobs.
end

class Note
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |redis| redis.rpush("done", number) }
  end
end

return if Sidekiq.server? # The worker reads this file, too.

def overwrite_cache
  system(ENV["OVERWRITE_CACHE"], exception: true)
end

JOBS.times { |number| (number % 5).zero? ? Note.perform_in(1, number) : Note.perform_async(number) }
overwrite_cache
worker = spawn("sidekiq", "-r", __FILE__, "-c", "2", "-t", "2", out: File::NULL)
begin
  overwrite_cache
  done = -> { Sidekiq.redis { |redis| redis.lrange("done", 0, -1) }.map(&:to_i).sort }
  1500.times { done.call.size >= JOBS ? break : sleep(0.02) }
  raise "#{done.call.size} of #{JOBS} jobs ran" unless done.call == (0...JOBS).to_a
ensure
  Process.kill("TERM", worker)
  Process.wait(worker)
end
