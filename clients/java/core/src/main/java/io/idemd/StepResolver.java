package io.idemd;

/** Finds out whether an abandoned step took effect, for all steps of an operation. It runs on the step's thread. */
@FunctionalInterface
public interface StepResolver {
    /**
     * Decides about a step, typically by asking its provider.
     *
     * @param step the name of the step
     * @param abandoned the step's attempt; a forgotten step may never have begun
     * @return the decision, never null; a value must have the type of the step's codec
     * @throws Exception to fail the step with {@code ABANDONED} and leave its record unchanged
     */
    Resolution<?> resolve(String step, AbandonedAttempt abandoned) throws Exception;
}
