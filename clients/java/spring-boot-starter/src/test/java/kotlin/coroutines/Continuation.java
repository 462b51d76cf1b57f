package kotlin.coroutines;

/** Replaces the last parameter of a suspending function, so that the tests need no Kotlin. */
public interface Continuation {}
