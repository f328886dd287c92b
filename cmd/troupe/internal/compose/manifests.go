package compose

import (
	"io"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

func newConvert(o *options) *cobra.Command {
	var format, node string
	cmd := &cobra.Command{
		Use:   "convert [SERVICE...]",
		Short: "Print the manifests of a Compose project",
		Long: templates.LongDesc(`
			Print the manifests of a Compose project, without contacting a cluster. They include Secrets with
			the project's variables, and the Namespace unless you specify --namespace.

			Applying them starts all services at once. Only "troupe compose up" follows depends_on, builds
			images and imports directories.`),
		Example: templates.Examples(`
			# Check a project without a cluster
			troupe compose convert | troupe check -f -`),
		RunE: func(cmd *cobra.Command, services []string) error {
			p, err := o.load(cmd.Context(), services)
			if err != nil {
				return err
			}
			namespace, explicit := o.namespaceOf(p.Name)
			plan, err := newPlan(p, convert.Options{Namespace: namespace, Node: node})
			if err != nil {
				return err
			}
			plan = selectServices(plan, services)
			for i := range plan.Services {
				if err := convert.MakeLasting(&plan.Services[i], ""); err != nil {
					return err
				}
			}
			for _, s := range plan.Services {
				if len(s.FileOwners) > 0 {
					o.warn(`service %q: only "troupe compose up" applies the uid, gid and mode of secrets and configs`, s.Name)
				}
			}
			for _, finding := range plan.Warnings {
				o.warn("%s", finding)
			}
			for _, b := range plan.Builds {
				o.warn("service %q: build its image, and run: troupe image push %s", b.Service, b.Image)
			}
			for _, i := range plan.Imports {
				o.warn("PVC %s starts empty; before its pods start, run: troupe -n %s volume import %[1]s %[3]q", i.PVC, namespace, i.Directory)
			}
			objects := plan.Objects()
			if !explicit {
				objects = slices.Insert(objects, 0, &object{Object: map[string]any{
					"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": namespace},
				}})
			}
			return printManifests(o.Out, format, objects)
		},
	}
	cmd.Flags().StringVarP(&format, "output", "o", output.YAML, "Output format: json or yaml")
	cmd.Flags().StringVar(&node, "node", "", "Keep bind mounts as host paths on this node, instead of copying them")
	return cmd
}

func printManifests(w io.Writer, format string, objects []*object) error {
	if format != output.YAML {
		return output.Value(w, format, map[string]any{"apiVersion": "v1", "kind": "List", "items": objects})
	}
	var printer printers.YAMLPrinter
	for _, o := range objects {
		if err := printer.PrintObj(o, w); err != nil {
			return err
		}
	}
	return nil
}
