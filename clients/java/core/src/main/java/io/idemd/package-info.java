/** Runs work once per key, with idemd as the store. Start with {@link io.idemd.IdemExecutor}. */
package io.idemd;
