package connection

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/klog/v2"
	"k8s.io/kubectl/pkg/kuberc"

	"github.com/troupe-sh/troupe/internal/build"
)

// ClientFlags are kubectl's global flags that do not select a cluster or a user.
type ClientFlags struct {
	profile, profileOutput string
	matchServerVersion     bool

	stopProfile func() error // nil without a profile
}

// Register adds the flags to root.
func (c *ClientFlags) Register(root *cobra.Command) {
	flags := root.PersistentFlags()
	logging := flag.NewFlagSet("klog", flag.ContinueOnError)
	klog.InitFlags(logging)
	flags.AddGoFlag(logging.Lookup("v"))
	flags.AddGoFlag(logging.Lookup("vmodule"))
	flags.Lookup("v").Usage = "Verbosity of the client's own log; 6 and higher log each API request"
	flags.Lookup("vmodule").Usage = "Verbosity for single source files, as comma-separated PATTERN=N"
	flags.Duration("log-flush-frequency", 5*time.Second, "Has no effect: troupe does not buffer its log")
	flags.StringVar(&c.profile, "profile", "none", "Profile of this command to capture: none, cpu, heap, goroutine, threadcreate, block, mutex or trace")
	flags.StringVar(&c.profileOutput, "profile-output", "profile.pprof", "File for the profile")
	flags.BoolVar(&c.matchServerVersion, "match-server-version", false, "Fail unless the server has the same Kubernetes version as this client")
	flags.String("kuberc", "", "Preferences file with aliases and default flags; ~/.kube/kuberc is not read without this flag")
}

// PreRun runs before a command.
func (c *ClientFlags) PreRun(a *Agent) (err error) {
	if c.profile != "none" {
		if c.stopProfile, err = startProfile(c.profile, c.profileOutput); err != nil {
			return fmt.Errorf("--profile %s: %w", c.profile, err)
		}
	}
	if !c.matchServerVersion || a.scope == HostScope {
		return nil
	}
	client, err := a.ToDiscoveryClient()
	if err != nil {
		return err
	}
	server, err := client.ServerVersion()
	if err != nil {
		return err
	}
	return matchVersion(server.GitVersion, build.Kubernetes())
}

func matchVersion(server, client string) error {
	if release, _, _ := strings.Cut(server, "+"); release != client {
		return fmt.Errorf("--match-server-version: the server has Kubernetes %s, and this client has %s", release, client)
	}
	return nil
}

// PostRun runs after a command that has succeeded.
func (c *ClientFlags) PostRun() error {
	if c.stopProfile == nil {
		return nil
	}
	return c.stopProfile()
}

func startProfile(name, path string) (stop func() error, err error) {
	if name != "cpu" && name != "trace" && pprof.Lookup(name) == nil {
		return nil, fmt.Errorf("unknown profile: see %q", "troupe options")
	}
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	switch name {
	case "cpu":
		stop = func() error {
			pprof.StopCPUProfile()
			return file.Close()
		}
		return stop, pprof.StartCPUProfile(file)
	case "trace":
		stop = func() error {
			trace.Stop()
			return file.Close()
		}
		return stop, trace.Start(file)
	case "block":
		runtime.SetBlockProfileRate(1)
	case "mutex":
		runtime.SetMutexProfileFraction(1)
	}
	return func() error {
		runtime.GC() // the heap profile is as of the last collection
		return cmp.Or(pprof.Lookup(name).WriteTo(file, 0), file.Close())
	}, nil
}

// ApplyKuberc applies the file that --kuberc names in args. The default file is written for
// kubectl, and would change what existing scripts do with troupe.
func (a *Agent) ApplyKuberc(root *cobra.Command, args []string, errOut io.Writer) error {
	troupeArgs := args
	if end := slices.Index(args, "--"); end >= 0 {
		troupeArgs = args[:end]
	}
	if !slices.ContainsFunc(troupeArgs, func(arg string) bool { return arg == "--kuberc" || strings.HasPrefix(arg, "--kuberc=") }) {
		return nil
	}
	// Apply stores the file's policy for credential plugins in policy.WrapConfigFn.
	var policy genericclioptions.ConfigFlags
	_, err := kuberc.NewPreferences().Apply(root, &policy, args, errOut)
	a.kube.restrictPlugins = policy.WrapConfigFn
	return err
}
