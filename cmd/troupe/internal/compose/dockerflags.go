package compose

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// ignoredSwitches has, by subcommand, Docker's Boolean flags that concern only its prompts and progress output.
var ignoredSwitches = map[string][]string{
	"up":  {"quiet-pull", "quiet-build", "no-color", "no-log-prefix", "timestamps", "yes"},
	"run": {"quiet-pull", "quiet-build"},
	"ps":  {"no-trunc"},
}

// flagReplacement is the advice for some flags that only Docker has, by their long and short names.
type flagReplacement struct {
	names  []string
	advice string
}

var timeoutReplacement = flagReplacement{[]string{"timeout", "t"}, `set the service's "stop_grace_period" in the file`}

// flagReplacements is keyed by subcommand.
var flagReplacements = map[string][]flagReplacement{
	"up": {
		{[]string{"scale"}, `set the service's "scale" in the file`},
		{[]string{"no-recreate"}, `use "troupe compose start", or "troupe compose up --no-deps SERVICE" for a new service`},
		{[]string{"always-recreate-deps"}, "use --force-recreate, and name the dependencies too"},
		{[]string{"no-start"}, `use "troupe compose pull" to get only the images`},
		{[]string{"abort-on-container-exit", "abort-on-container-failure", "exit-code-from"}, `use "troupe compose run --rm SERVICE", which returns the exit code`},
		{[]string{"attach", "attach-dependencies", "no-attach"}, `use "troupe compose logs -f [SERVICE...]" afterwards`},
		{[]string{"watch", "w"}, replacements["watch"]},
		{[]string{"dry-run"}, `use "troupe compose convert" to see the objects`},
		timeoutReplacement,
	},
	"pull": {
		{[]string{"ignore-buildable"}, "omit it: an image that can be built is skipped if it cannot be pulled"},
		{[]string{"ignore-pull-failures", "include-deps"}, "name the services to pull"},
		{[]string{"policy"}, `use "troupe compose up --pull POLICY"`},
	},
	"run": {
		{[]string{"detach", "d"}, `add a service with restart: "no" to the file, and use "troupe compose up SERVICE"`},
		{[]string{"build"}, `first use "troupe compose up --build"`},
		{[]string{"pull"}, `first use "troupe compose pull"`},
		{[]string{"service-ports", "P"}, `use "troupe port-forward"`},
		{[]string{"name"}, `omit it: "troupe compose ps -a" shows the generated name`},
		{[]string{"remove-orphans"}, `use "troupe compose up --remove-orphans"`},
	},
	"ps": {
		{[]string{"services"}, `use "troupe compose config --services", or the field Service of --format json`},
		{[]string{"status", "filter"}, "use the field State of --all --format json"},
	},
	"exec":    {{[]string{"detach", "d"}, `use "troupe compose exec -T SERVICE sh -c 'COMMAND >/dev/null 2>&1 &'"`}},
	"down":    {{[]string{"rmi"}, `use "troupe image rm IMAGE" afterwards`}},
	"stop":    {timeoutReplacement},
	"restart": {timeoutReplacement},
}

// handleDockerFlags makes the subcommands accept Docker's harmless flags, and name replacements for the others.
func handleDockerFlags(compose *cobra.Command) {
	for _, name := range []string{"ansi", "progress"} {
		compose.PersistentFlags().String(name, "", "Has no effect")
		compose.PersistentFlags().Lookup(name).Hidden = true
	}
	for _, cmd := range compose.Commands() {
		for _, name := range ignoredSwitches[cmd.Name()] {
			cmd.Flags().Bool(name, false, "Has no effect")
			cmd.Flags().Lookup(name).Hidden = true
		}
		cmd.SetFlagErrorFunc(explainFlagError)
	}
}

func explainFlagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		for _, replacement := range flagReplacements[cmd.Name()] {
			if slices.Contains(replacement.names, unknown.GetSpecifiedName()) {
				err = fmt.Errorf("%w: %s", err, replacement.advice)
			}
		}
	}
	return cmd.Parent().FlagErrorFunc()(cmd, err)
}
