package manifest

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/deploy"
)

// NewManifest returns "troupe manifest".
func NewManifest(streams genericiooptions.IOStreams) *cobra.Command {
	all := deploy.Manifests()
	names := slices.Sorted(maps.Keys(all))
	return &cobra.Command{
		Use:   "manifest NAME",
		Short: "Print a manifest that ships with Troupe",
		Long: templates.LongDesc(`
			Print a manifest that ships with Troupe, to apply it or to keep it with your own.

			"k3s" has the StorageClass local-path, the IngressClass traefik and the CRD of Traefik's
			Middlewares. "traefik-middleware-crd" has only that CRD. "local-path" has only the
			StorageClass: use it if you install Traefik, whose chart creates the other two.`),
		Example: templates.Examples(`
			# Make manifests for k3s work unchanged
			troupe manifest k3s | troupe apply -f -`),
		ValidArgs: names,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || all[args[0]] == "" {
				return fmt.Errorf("specify one of these manifests: %s", strings.Join(names, ", "))
			}
			_, err := io.WriteString(streams.Out, all[args[0]])
			return err
		},
	}
}
