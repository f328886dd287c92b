package ctrd

import (
	"strconv"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/plugins"
)

// containerd 2 splits CRI into several plugins, each of which must be disabled.
func TestPrivateContainerdDisablesCRI(t *testing.T) {
	for _, id := range []string{
		string(plugins.GRPCPlugin) + ".cri",
		string(plugins.CRIServicePlugin) + ".images",
		string(plugins.CRIServicePlugin) + ".runtime",
		string(plugins.PodSandboxPlugin) + ".podsandbox",
		string(plugins.NRIApiPlugin) + ".nri",
	} {
		if !strings.Contains(privateConfig, strconv.Quote(id)+",") {
			t.Errorf("the plugin %s is not disabled in the configuration", id)
		}
	}
}
