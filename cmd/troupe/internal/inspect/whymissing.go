package inspect

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/sdk"
)

// withKeptData replaces the error for a missing PVC or namespace with the agent's, which names any kept data.
func withKeptData(ctx context.Context, c *sdk.Client, namespace string, err error) error {
	resource, name := missingObject(err)
	switch resource {
	case api.Claims:
	case "namespaces":
		namespace = ""
	default:
		return err
	}
	if _, explained := c.Why(ctx, resource, namespace, name); errors.Is(explained, sdk.ErrNotFound) {
		return explained
	}
	return err
}

// missingObject returns the object that err reports as not found, or empty strings.
func missingObject(err error) (resource, name string) {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsNotFound(status) || status.ErrStatus.Details == nil {
		return "", ""
	}
	return status.ErrStatus.Details.Kind, status.ErrStatus.Details.Name
}
