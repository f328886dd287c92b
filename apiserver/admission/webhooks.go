package admission

import (
	"context"
	"errors"
	"time"

	kadmission "k8s.io/apiserver/pkg/admission"
	mutatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/mutating"
	validatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/validating"

	"github.com/troupe-sh/troupe/apiserver/admission/internal/webhookfailures"
	"github.com/troupe-sh/troupe/messages"
)

// recordCall records err, the result of plugin, if that is one of the two webhook plugins. It returns err unchanged.
func (c *Chain) recordCall(ctx context.Context, plugin kadmission.Interface, a kadmission.Attributes, err error) error {
	resource := mutatingHooks
	switch plugin.(type) {
	case *mutatingwebhook.Plugin:
	case *validatingwebhook.Plugin:
		resource = validatingHooks
	default:
		return err
	}
	if !errors.Is(ctx.Err(), context.Canceled) {
		request := webhookfailures.RequestClass{
			Resource: a.GetResource().GroupResource().String(), Subresource: a.GetSubresource(), Namespace: a.GetNamespace(), Operation: string(a.GetOperation()),
		}
		c.failures.Record(resource, request, err, c.config.Hub.Seq(), time.Now())
	}
	return err
}

// FailingWebhooks reports the configurations whose webhooks have failed since their last change.
func (c *Chain) FailingWebhooks() []*messages.Observation {
	return c.failures.Observe(c.config.Hub.Snapshot(), time.Now())
}
