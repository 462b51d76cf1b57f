/** The Spring Boot starter of idemd. {@link io.idemd.spring.Idempotent} covers a method. */
package io.idemd.spring;
