// Package compose implements "troupe compose". Its subpackages load a Compose project and translate it to
// objects. This package applies those to a cluster, and removes them again.
package compose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// options holds the flags that the subcommands share.
type options struct {
	genericiooptions.IOStreams
	agent   *connection.Agent
	project project.Options

	outputMu sync.Mutex // services start and stop concurrently
}

// NewCommand returns "troupe compose".
func NewCommand(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "compose",
		Short: "Run an app from Docker Compose files",
		Long: templates.LongDesc(`
			Run an app from Docker Compose files. Its services become ordinary Deployments and Jobs, in the
			namespace that has the project's name. Only --namespace selects another one.`),
	}
	o := &options{IOStreams: streams, agent: a}
	flags := cmd.PersistentFlags()
	flags.StringArrayVarP(&o.project.Files, "file", "f", nil, "Compose file, or - for standard input; can be repeated (default compose.yaml or docker-compose.yml, and its override file)")
	flags.StringVarP(&o.project.Name, "project-name", "p", "", "Name of the project (default the name in the file, otherwise that of its directory)")
	flags.StringVar(&o.project.Directory, "project-directory", "", "Base of relative paths (default the directory of the first file)")
	flags.StringArrayVar(&o.project.EnvFiles, "env-file", nil, "File with variables for interpolation; can be repeated (default .env)")
	flags.StringArrayVar(&o.project.Profiles, "profile", nil, "Compose profile to enable, or * for all; can be repeated")
	cmd.AddCommand(newUp(o), newPull(o), newDown(o), newConvert(o), newConfig(o), newLs(o))
	cmd.AddCommand(newPs(o), newLogs(o, cmd), newExec(o), newRun(o, cmd), newRestart(o), newStop(o), newStart(o))
	handleDockerFlags(cmd)
	o.addCompletions(cmd)
	return cmd
}

// load reads the project. As in Docker, naming a service enables its profiles.
func (o *options) load(ctx context.Context, services []string) (*project.Project, error) {
	p, err := project.Load(ctx, o.project)
	if err != nil {
		return nil, err
	}
	withProfiles := o.project
	withProfiles.Profiles = slices.Clone(p.Profiles)
	all := p.AllServices()
	for _, name := range services {
		if _, ok := all[name]; !ok {
			return nil, fmt.Errorf("project %s has no service %q: choose from %s", p.Name, name, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
		}
		withProfiles.Profiles = append(withProfiles.Profiles, p.DisabledServices[name].Profiles...)
	}
	switch {
	case len(withProfiles.Profiles) == len(p.Profiles):
		return p, nil
	case slices.Contains(o.project.Files, "-"): // cannot be read twice
		return nil, errors.New("a named service is not enabled: add --profile with one of its profiles")
	}
	return project.Load(ctx, withProfiles)
}

// namespaceOf returns the project's namespace, and whether --namespace has chosen it. A default namespace is
// ignored, because it would put all projects together.
func (o *options) namespaceOf(projectName string) (name string, explicit bool) {
	if name, explicit, _ = o.agent.ToRawKubeConfigLoader().Namespace(); explicit { // connecting reports a bad kubeconfig
		return name, true
	}
	return convert.Name(projectName), false
}

// report prints a line of progress.
func (o *options) report(format string, args ...any) {
	o.printLine(o.Out, fmt.Sprintf(format, args...))
}

func (o *options) warn(format string, args ...any) {
	o.printLine(o.ErrOut, "Warning: "+fmt.Sprintf(format, args...))
}

func (o *options) printLine(w io.Writer, text string) {
	o.outputMu.Lock()
	defer o.outputMu.Unlock()
	fmt.Fprintln(w, safetext.Line(text, safetext.MaxMessage))
}

// rawStreams returns streams that escape nothing, for a container's own output.
func (o *options) rawStreams() genericiooptions.IOStreams {
	return genericiooptions.IOStreams{In: o.In, Out: safetext.Unwrap(o.Out), ErrOut: safetext.Unwrap(o.ErrOut)}
}

const formatTable = "table"

func checkFormat(format string, supported ...string) error {
	if !slices.Contains(supported, format) {
		return fmt.Errorf("--format %q is not supported: use %s", format, strings.Join(supported, " or "))
	}
	return nil
}

// interruptible returns a command's RunE. An interrupt ends the context of run, and a second one the process.
func interruptible(run func(ctx context.Context, services []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		context.AfterFunc(ctx, stop)
		err := run(ctx, args)
		if err != nil && ctx.Err() != nil {
			return fmt.Errorf("%q was interrupted: run it again to continue", cmd.CommandPath())
		}
		return err
	}
}

const defaultWaitTimeout = 15 * time.Minute

// durationFlag accepts a duration such as 5m, or a number of seconds as Docker does.
type durationFlag time.Duration

// Set implements pflag.Value.
func (f *durationFlag) Set(text string) error {
	if _, err := strconv.Atoi(text); err == nil {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return errors.New("use a number of seconds, or a duration such as 5m")
	}
	*f = durationFlag(d)
	return nil
}

// String implements pflag.Value.
func (f *durationFlag) String() string { return time.Duration(*f).String() }

// Type implements pflag.Value.
func (*durationFlag) Type() string { return "duration" }
