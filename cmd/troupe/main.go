// Command troupe is Troupe's CLI. It includes kubectl's commands, which use the Kubernetes REST
// API, and adds its own, which use the agent's gRPC API. Both connect to the agent's unix socket,
// or through a kubeconfig to a remote cluster.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose"
	"github.com/troupe-sh/troupe/internal/redirect"
	"github.com/troupe-sh/troupe/internal/safetext"
)

func main() {
	redirect.GuardDefault()
	streams := genericiooptions.IOStreams{In: os.Stdin, Out: os.Stdout, ErrOut: os.Stderr}
	root := newRoot(streams)
	args, err := compose.ExpandArguments(root, os.Args[1:])
	if err == nil {
		copy(os.Args[1:], args) // SetArgs would undo a kuberc alias
		err = checkArguments(root, args, streams.ErrOut)
	}
	if err == nil {
		err = root.Execute()
	}
	if err != nil && !errors.Is(err, pflag.ErrHelp) {
		if !errors.Is(err, cmdutil.ErrExit) { // with ErrExit, the command has printed its error
			fmt.Fprintln(os.Stderr, "error: "+safetext.Escape(err.Error()))
		}
		os.Exit(1)
	}
}
