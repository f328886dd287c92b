package compose

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// addCompletions makes the subcommands complete the services and the profiles in the project's files.
func (o *options) addCompletions(compose *cobra.Command) {
	for _, cmd := range compose.Commands() {
		switch cmd.Name() {
		case "ls":
		case "exec", "run": // a command follows the service
			cmd.ValidArgsFunction = o.complete(func(p *project.Project, args []string) []string {
				if len(args) > 0 {
					return nil
				}
				return otherServices(p, nil)
			})
		default:
			cmd.ValidArgsFunction = o.complete(otherServices)
		}
	}
	_ = compose.RegisterFlagCompletionFunc("profile", o.complete(func(p *project.Project, _ []string) []string { // the flag exists
		return p.AllServices().GetProfiles()
	}))
}

func otherServices(p *project.Project, given []string) []string {
	return filter(slices.Collect(maps.Keys(p.AllServices())), func(name string) bool { return !slices.Contains(given, name) })
}

func (o *options) complete(names func(p *project.Project, args []string) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if slices.Contains(o.project.Files, "-") {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		p, err := project.Load(cmd.Context(), o.project)
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		matching := filter(names(p, args), func(name string) bool { return strings.HasPrefix(name, prefix) })
		slices.Sort(matching)
		return matching, cobra.ShellCompDirectiveNoFileComp
	}
}
