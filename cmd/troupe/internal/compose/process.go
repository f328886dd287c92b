package compose

import (
	"errors"
	"os"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/term"
	utilexec "k8s.io/utils/exec"
)

// processFlags holds the flags that "exec" and "run" share.
type processFlags struct {
	variables     []string // NAME=VALUE
	user, workdir string
	interactive   bool
	tty, noTTY    bool
}

func (p *processFlags) register(flags *pflag.FlagSet) {
	flags.SetInterspersed(false) // the flags after the service belong to its command
	flags.FuncP("env", "e", "Set a `variable`, given as NAME=VALUE, or as NAME for its value on this computer; can be repeated", p.addVariable)
	flags.StringVarP(&p.user, "user", "u", "", "User of the command in the container, as USER[:GROUP]")
	flags.StringVarP(&p.workdir, "workdir", "w", "", "Working directory of the command")
	flags.BoolVarP(&p.interactive, "interactive", "i", true, "Pass standard input to the command")
	flags.BoolVarP(&p.tty, "tty", "t", true, "Allocate a terminal if standard input and output are terminals")
	flags.BoolVarP(&p.noTTY, "no-tty", "T", false, "Do not allocate a terminal")
	flags.BoolVar(&p.noTTY, "no-TTY", false, "Same as --no-tty")
}

func (p *processFlags) addVariable(text string) error {
	name, value, isSet := strings.Cut(text, "=")
	if name == "" {
		return errors.New("use NAME=VALUE or NAME")
	}
	if !isSet {
		value, isSet = os.LookupEnv(name)
	}
	if isSet {
		p.variables = append(p.variables, name+"="+value)
	}
	return nil
}

func (p *processFlags) usesTerminal(streams genericiooptions.IOStreams) bool {
	wanted := p.interactive && p.tty && !p.noTTY
	terminal := term.TTY{In: streams.In, Out: streams.Out}
	return wanted && terminal.IsTerminalIn() && terminal.IsTerminalOut()
}

// splitCommand separates the service from its command, with or without "--" between them.
func splitCommand(args []string) (service string, command []string) {
	switch {
	case len(args) == 0:
		return "", nil
	case len(args) > 1 && args[1] == "--":
		return args[0], args[2:]
	}
	return args[0], args[1:]
}

// streamConfig returns client settings with a default API version, which kubectl's exec and attach need.
func (o *options) streamConfig() (*rest.Config, error) {
	return cmdutil.NewMatchVersionFlags(o.agent).ToRESTConfig()
}

// exitCodeError is the exit code of a command in a container. It has no text, because the command prints its own.
func exitCodeError(code int) error {
	return utilexec.CodeExitError{Err: errors.New(""), Code: code}
}

// passExitCode ends the program with the exit code that err carries. It returns any other error.
func passExitCode(err error) error {
	if exit, ok := errors.AsType[utilexec.ExitError](err); ok {
		cmdutil.CheckErr(exitCodeError(exit.ExitStatus()))
	}
	return err
}
