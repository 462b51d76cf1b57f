/** Redelivers a Kafka message until its idempotent method has a result. */
package io.idemd.spring.kafka;
