// Package manifest has the commands that work on manifests without a cluster.
package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"
	utilexec "k8s.io/utils/exec"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/manifestfiles"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/node"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// exitFindings differs from 1, so that a script can tell a finding from a check that could not run.
const exitFindings = 2

// clusterFlags are the agent's flags that change the result.
var clusterFlags = []string{"pod-cidr", "service-cidr", "service-node-port-range", "address-pool", "port", "load-balancer", "ingress", "network-policies", "config"}

// NewCheck returns "troupe check".
func NewCheck(streams genericiooptions.IOStreams) *cobra.Command {
	var files resource.FilenameOptions
	var format string
	cmd := &cobra.Command{
		Use:   "check (-f FILE | -f DIRECTORY | -k DIRECTORY)",
		Short: "Report what Troupe would reject or ignore in manifests, without a cluster",
		Long: templates.LongDesc(`
			Apply manifests, or objects exported from another cluster, to a new cluster that exists only in
			memory, and print the API server's errors and warnings, what would fail afterwards, and the sum of
			the storage requests. The order of the files does not matter.

			The command needs no cluster, no root and no network. It runs trouped, which must be installed
			in the same directory or on the PATH, so it works only on Linux.

			The exit code is 0 if no object is rejected, 2 if one is, and 1 if the check could not run. With
			--warnings-as-errors, a warning also causes 2.`),
		Example: templates.Examples(`
			# Check a directory and its subdirectories
			troupe check -R -f manifests/

			# Check manifests for k3s, together with the classes that they expect
			troupe manifest k3s | troupe check -f - -f manifests/

			# Check a repository with add-ons, for a cluster with an address pool
			troupe check -R -f . --skip-unknown --address-pool 192.168.1.240-192.168.1.250

			# Check a Helm chart
			helm template shop ./chart --include-crds | troupe check -f -`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if format != "" && format != output.JSON && format != output.YAML {
				return fmt.Errorf("-o %s: use %s or %s", format, output.JSON, output.YAML)
			}
			stop := output.Await(streams.ErrOut, "the manifests to be read and checked")
			report, err := check(cmd, files, streams.In)
			stop()
			if err != nil {
				return err
			}
			if format == "" {
				err = printReport(streams.Out, report)
			} else {
				err = output.Value(streams.Out, format, report)
			}
			fatalWarnings := report.Count(checkreport.Warned) > 0 && cmdutil.GetFlagBool(cmd, "warnings-as-errors")
			if err == nil && (report.Count(checkreport.Rejected) > 0 || fatalWarnings) {
				cmdutil.CheckErr(utilexec.CodeExitError{Err: errors.New(""), Code: exitFindings}) // exits without a message
			}
			return err
		},
	}
	flags := cmd.Flags()
	defaults := config.Default()
	flags.StringSliceVarP(&files.Filenames, "filename", "f", nil, `File, directory or URL to check, or "-" for standard input; repeatable`)
	flags.StringVarP(&files.Kustomize, "kustomize", "k", "", "Kustomization directory to check, instead of -f")
	flags.BoolVarP(&files.Recursive, "recursive", "R", false, "Also read the subdirectories of a directory")
	flags.StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	flags.String("pod-cidr", defaults.PodCIDR, "Pod range of the future cluster; with an IPv6 range after a comma for dual-stack")
	flags.String("service-cidr", defaults.ServiceCIDR, "Service range of the future cluster; with an IPv6 range after a comma for dual-stack")
	flags.String("service-node-port-range", defaults.NodePortRange, "Node port range of the future cluster")
	flags.String("address-pool", "", "Floating addresses of the future cluster")
	flags.Int("port", defaults.Port, "API port of the future cluster")
	flags.Bool("load-balancer", defaults.LoadBalancer, "The future cluster uses the built-in load balancer")
	flags.Bool("ingress", defaults.Ingress.Enabled, "The future cluster uses the built-in ingress")
	flags.Bool("network-policies", defaults.NetworkPolicies, "The future cluster uses the built-in enforcement of NetworkPolicies")
	flags.String("config", "", "Agent configuration file of a server of the future cluster; flags override it")
	flags.Bool("skip-unknown", false, "Do not reject kinds whose CRD is not in the input, or files that are not manifests")
	flags.Bool("server-side", false, `Check for "troupe apply --server-side"`)
	return cmd
}

// check reads the files, and has trouped check their objects.
func check(cmd *cobra.Command, files resource.FilenameOptions, stdin io.Reader) (*checkreport.Report, error) {
	if len(files.Filenames) == 0 && files.Kustomize == "" {
		return nil, errors.New("specify the manifests with -f or -k")
	}
	args := []string{checkreport.Command}
	for _, name := range clusterFlags {
		if flag := cmd.Flag(name); flag.Changed { // a default would override the configuration file
			args = append(args, "--"+name+"="+flag.Value.String())
		}
	}
	trouped, err := node.AgentCommand(cmd.Context(), args...)
	if err != nil {
		return nil, fmt.Errorf("%w\n\"troupe check\" needs the API server in trouped. Run it on a host with Troupe's full package, "+
			`or check against a cluster with "troupe apply --dry-run=server"`, err)
	}
	texts, rest := manifestfiles.Read(cmd.Context(), files, stdin)
	var skipped checkreport.Report
	skipUnknown := cmdutil.GetFlagBool(cmd, "skip-unknown")
	if skipUnknown {
		texts = skipOtherFiles(texts, &skipped)
	}
	documents, findings, err := read(texts, rest)
	if err != nil {
		return nil, err
	}
	namespace := cmp.Or(cmdutil.GetFlagString(cmd, "namespace"), os.Getenv("TROUPE_NAMESPACE"))
	request, err := json.Marshal(checkreport.Request{Namespace: namespace, Documents: documents, SkipUnknown: skipUnknown, ServerSide: cmdutil.GetFlagBool(cmd, "server-side")})
	if err != nil {
		return nil, err
	}
	trouped.Stdin = bytes.NewReader(request)
	printed, err := trouped.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
		if bytes.Contains(exit.Stderr, []byte("takes flags only")) { // the error of a trouped without this subcommand
			return nil, fmt.Errorf("%s is older than this CLI, and cannot check manifests: upgrade it", trouped.Path)
		}
		return nil, errors.New(strings.TrimPrefix(strings.TrimSpace(string(exit.Stderr)), "trouped: "))
	}
	report := &checkreport.Report{}
	if err == nil {
		err = json.Unmarshal(printed, report)
	}
	if err != nil {
		return nil, fmt.Errorf("run %s: %w", trouped.Path, err)
	}
	report.Items = slices.Concat(findings, report.Items, skipped.Items)
	report.Notes = slices.Insert(report.Notes, 0, skipped.Notes...)
	return report, nil
}
