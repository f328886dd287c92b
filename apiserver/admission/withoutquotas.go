package admission

import "context"

type withoutQuotasKey struct{}

// WithoutQuotas returns a context in which a [Chain] does not check dry runs against ResourceQuotas.
func WithoutQuotas(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutQuotasKey{}, true)
}

func skipsQuotas(ctx context.Context) bool { return ctx.Value(withoutQuotasKey{}) != nil }
