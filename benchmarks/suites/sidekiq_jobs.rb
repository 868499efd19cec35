# The Sidekiq load of transactions.py, which its worker reads: each job adds the next one, to one of three queues.
# Prints the number of jobs and the seconds.
require "sidekiq"

QUEUES = %w[critical default low].freeze
DONE = Queue.new

class Job
  include Sidekiq::Worker

  def perform
    DONE << true
    Job.set(queue: QUEUES.sample).perform_async
  end
end

Sidekiq.logger.level = Logger::ERROR
Sidekiq.configure_server do |config|
  config.on(:startup) do
    Sidekiq.redis { |redis| redis.del(*QUEUES.map { |name| "queue:#{name}" }) }
    Integer(ENV["CLIENTS"]).times { Job.perform_async }
    Thread.new do
      began = Time.now
      sleep Float(ENV["SECONDS"])
      puts "#{DONE.size} #{Time.now - began}"
      $stdout.flush
      exit!(0)
    end
  end
end
