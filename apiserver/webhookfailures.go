package apiserver

import (
	"context"

	"github.com/troupe-sh/troupe/messages"
)

// ObserveWebhooks reports the admission webhooks that this server fails to call, for "troupe why".
func (s *Server) ObserveWebhooks(context.Context) ([]*messages.Observation, error) {
	return s.admission.plugins.FailingWebhooks(), nil
}
