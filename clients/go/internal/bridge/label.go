package bridge

import "context"

// LabelBytesMax limits the name and the note of a record together.
const LabelBytesMax = 256

type (
	nameKey        struct{}
	traceReaderKey struct{}
)

// WithName passes the name of an operation to a tracer, whose signature has no place for it.
func WithName(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, nameKey{}, name)
}

// Name returns the name from [WithName], or "".
func Name(ctx context.Context) string {
	name, _ := ctx.Value(nameKey{}).(string)
	return name
}

// WithTraceReader lets the package idemd read trace ids without a dependency on OpenTelemetry.
// read returns the 32 hexadecimal digits of the trace of a context's span, or "".
func WithTraceReader(ctx context.Context, read func(context.Context) string) context.Context {
	return context.WithValue(ctx, traceReaderKey{}, read)
}

// TraceID returns the id of the current trace, or "".
func TraceID(ctx context.Context) string {
	if read, ok := ctx.Value(traceReaderKey{}).(func(context.Context) string); ok {
		return read(ctx)
	}
	return ""
}
