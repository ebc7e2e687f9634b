# Sidekiq loads this as its application. Run by itself it is the producer.
require "sidekiq"

Redis.silence_deprecations = true if Redis.respond_to?(:silence_deprecations=)

class Record
  include Sidekiq::Worker

  def perform(job)
    File.write(ENV["RECORD"], "#{Time.now.to_f} #{ENV["WORKER"]} #{job}\n", mode: "a")
  end
end

Sidekiq.configure_server do |config|
  config.redis = { url: ENV["URL"] }
  config.logger.level = Logger::WARN
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  clients = Hash.new { |known, url| known[url] = Sidekiq::Client.new(ConnectionPool.new { Redis.new(url: url, timeout: 10) }) }
  $stdin.each_line do |line|
    url, job = line.split
    clients[url].push("class" => Record, "args" => [Integer(job)])
    puts "ok"
  rescue Redis::BaseError => error
    puts "#{error.class}: #{error.message}".split.join(" ")
  end
end
