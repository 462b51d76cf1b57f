/** Keeps a RabbitMQ message while its idempotent call waits, without using up the application's retries. */
package io.idemd.spring.rabbit;
