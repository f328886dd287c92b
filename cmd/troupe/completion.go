package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// completions has the candidates for the arguments and flags of a command.
type completions struct {
	args  []source // by position
	rest  *source  // for any further arguments
	flags map[string]source
}

func arguments(args ...source) completions { return completions{args: args} }

func repeated(s source) completions { return completions{rest: &s} }

func (c completions) flag(name string, s source) completions {
	if c.flags == nil {
		c.flags = map[string]source{}
	}
	c.flags[name] = s
	return c
}

// commonFlags has the candidates for the flags that mean the same in every command.
var commonFlags = map[string]source{
	"node": nodes, "output": words("json", "yaml"), "format": words("table", "json"), "class": storageClasses, "log-level": words("debug", "info", "warn", "error"),
}

// completionsByCommand covers those of Troupe's own commands that do not set their completions themselves.
var completionsByCommand = map[string]completions{
	"backup":            arguments().flag("to", repositories),
	"compose config":    arguments().flag("format", words("yaml", "json")),
	"config check":      arguments(files),
	"credential create": arguments(files),
	"credential revoke": repeated(credentialIDs).flag("user", credentialUsers),
	"https acme":        arguments().flag("directory", words("letsencrypt", "letsencrypt-staging")).flag("dns-provider", words(certificate.DNSProviders...)),
	"image load":        repeated(files),
	"image pull":        repeated(images),
	"image push":        repeated(files).flag("from", words("docker", "podman", "archive")),
	"image rm":          repeated(images),
	"leave":             arguments(nodes),
	"notify add":        arguments(freeText).flag("format", words(notify.Formats...)).flag("min-severity", words(notify.Warning, notify.Error)),
	"notify rm":         arguments(destinations),
	"notify test":       arguments(destinations),
	"rebalance":         arguments().flag("automatic", words("on", "off")),
	"reconnect":         repeated(freeText),
	"rolling-update":    arguments(controllers, controllers).flag("image-pull-policy", words("Always", "IfNotPresent", "Never")),

	"snapshot backups":      arguments(repositories),
	"snapshot restore":      arguments(files),
	"snapshot restore-from": arguments(repositories).flag("backup", stateBackups),
	"snapshot save":         arguments(files),

	"compose up":   arguments().flag("pull", words("always", "missing", "never")),
	"token create": arguments().flag("role", words("server", "node", "witness")),
	"upgrade":      arguments(files),

	"volume adopt":      arguments(orphanedClaims).flag("disk", orphanedDisks),
	"volume backup":     arguments(claims).flag("to", repositories),
	"volume backups":    arguments(claims).flag("from", repositories),
	"volume cancel":     arguments(claims),
	"volume du":         arguments(claims),
	"volume export":     arguments(claims, files),
	"volume failover":   arguments(claims),
	"volume import":     arguments(claims, files).flag("to", nodes),
	"volume ls":         arguments().flag("output", words("wide", "json", "yaml")),
	"volume move":       arguments(claims).flag("to", nodes),
	"volume repository": arguments(repositories, files),
	"volume restore":    arguments(claims).flag("of", claims).flag("from", repositories).flag("to", nodes).flag("backup", volumeBackups),
	"volume rm-files":   arguments(claims),
	"volume rm-orphan":  arguments(orphanedDisks),
	"volume undelete":   repeated(deletedClaims),

	"why": arguments().flag("from", pods).flag("to", servicePorts),
}

// addCompletions gives cmd the completions that it lacks.
func addCompletions(cmd *cobra.Command, a *connection.Agent) {
	c, isListed := completionsByCommand[pathOf(cmd)]
	takesNoArguments := cmd.Args != nil && cmd.Args(cmd, nil) == nil && cmd.Args(cmd, []string{"x"}) != nil
	if cmd.ValidArgsFunction == nil && cmd.ValidArgs == nil && (isListed || takesNoArguments) {
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			switch {
			case len(args) < len(c.args):
				return c.args[len(args)].completer(a)(cmd, args, prefix)
			case c.rest != nil:
				return c.rest.completer(a)(cmd, args, prefix)
			}
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
	}
	for _, flags := range []map[string]source{c.flags, commonFlags} {
		for name, s := range flags {
			if _, exists := cmd.GetFlagCompletionFunc(name); !exists && cmd.Flag(name) != nil {
				cmdutil.CheckErr(cmd.RegisterFlagCompletionFunc(name, s.completer(a)))
			}
		}
	}
}

// completionTimeout keeps an unresponsive cluster from blocking the shell.
const completionTimeout = 5 * time.Second

func (s source) completer(a *connection.Agent) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if s.isFile {
			return nil, cobra.ShellCompDirectiveDefault
		}
		names := slices.Clone(s.words)
		if s.query != nil && a.SetScope(cmd) == nil { // the scope selects the same cluster as for the command itself
			ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
			defer cancel()
			names = s.query.run(ctx, invocation{cmd, args, a})
		}
		return slices.DeleteFunc(names, func(name string) bool {
			isPrintable := safetext.Line(name, safetext.MaxMessage) == name // other users choose some of the names
			return name == "" || !strings.HasPrefix(name, prefix) || !isPrintable
		}), cobra.ShellCompDirectiveNoFileComp
	}
}
