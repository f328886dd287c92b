package certificate

import "context"

type namespaceKey struct{}

// ForNamespace makes the calls to an [Issuer] count against a namespace's share of its limits.
func ForNamespace(ctx context.Context, namespace string) context.Context {
	return context.WithValue(ctx, namespaceKey{}, namespace)
}

// NamespaceOf returns the namespace that [ForNamespace] has set, or "".
func NamespaceOf(ctx context.Context) string {
	namespace, _ := ctx.Value(namespaceKey{}).(string)
	return namespace
}
