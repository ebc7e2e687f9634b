"""The programs in java/ and go/, which `.ci/full` compiles and puts into CLASSPATH and PATH."""

JAVA_LIBRARIES = ["Spring", "Redisson", "Lettuce", "Jedis"]
GO_LIBRARIES = ["go-redis", "rueidis", "asynq"]

# The programs are short and mostly wait, so the optimizing compiler and a parallel collector would only cost time.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "clients.Main"]
GO = ["go-clients"]
