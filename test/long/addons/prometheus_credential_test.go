//go:build integration

package addons_test

import (
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A revoked credential is rejected with the same status as an expired one.
func TestPrometheusAlertsWhenItsCredentialIsRejected(t *testing.T) {
	t.Parallel()
	root := must.Get(lab.Root())(t)
	server := e2e.StartCluster(t, 1, 0).Hosts[0]
	dir := configurePrometheus(t, root, server)
	metricsMissing := alertQuery(t, dir, "TroupeMetricsMissing")

	running := startPrometheus(t, server, root, dir)
	running("absent(%s)", metricsMissing)
	server.Troupe("credential", "revoke", "--user", "prometheus")
	running("%s", metricsMissing)

	restarted := startPrometheus(t, server, root, dir) // it discovers no targets
	restarted("%s", metricsMissing)
}
