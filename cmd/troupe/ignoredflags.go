package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
)

// Troupe's own commands honour each flag or print a warning. They do not refuse it, because scripts and shell aliases
// pass the same flags to every command.

// clusterFlags are the global flags that matter only to API requests.
var clusterFlags = []string{
	"kubeconfig", "context", "cluster", "user", "server", "credential", "token", "username", "password",
	"certificate-authority", "client-certificate", "client-key", "tls-server-name", "insecure-skip-tls-verify",
	"as", "as-group", "as-uid", "as-user-extra", "request-timeout", "disable-compression",
}

// ignored describes flags that have no effect on a command.
type ignored struct {
	flags  []string
	when   condition // nil: always
	reason string
}

func ignores(flags string, when condition, reason string) ignored {
	return ignored{strings.Fields(flags), when, reason}
}

// ignoredEverywhere applies to each of Troupe's own commands.
var ignoredEverywhere = []ignored{
	ignores("profile-output", func(c invocation) bool { return !c.cmd.Root().Flag("profile").Changed }, "no profile of the command is captured"),
	ignores("credential match-server-version", onHost, "the command acts only on this host"),
	ignores("socket", func(c invocation) bool { return c.agent.Credential != "" && !onHost(c) }, "--credential or TROUPE_CREDENTIAL selects the cluster"),
}

var (
	offline       = ignored{append([]string{"socket"}, clusterFlags...), without("match-server-version"), "the command contacts no cluster"}
	noRequests    = ignores("request-timeout disable-compression", nil, "the command sends no API request")
	allNamespaces = ignores("namespace", nil, "the command covers all namespaces")
	transfer      = ignores("request-timeout", nil, "it does not limit transfers")
	overridden    = ignores("namespace", with("all-namespaces"), "--all-namespaces takes precedence")
	newCredential = ignores("namespace", nil, "it neither limits the user's permissions nor sets the default namespace in the new kubeconfig")
)

// ignoredFlags lists every command of Troupe's own. A command honours the flags that its entry does not name, or warns
// of them itself. --namespace needs no rule if the command has nothing to do with namespaces.
var ignoredFlags = map[string][]ignored{
	"actors":          {ignores("namespace", nil, `to list the actors of a namespace's objects, run "troupe actors -A /NAMESPACE."`)},
	"actors describe": nil, "actors restart": nil,
	"backup":    {ignores("namespace", nil, `the command covers all namespaces; "troupe volume backup" backs up one PVC`)},
	"ca finish": nil, "ca rotate": nil, "ca status": nil,
	"ca renew":     {{clusterFlags, without("match-server-version"), "the command acts only on this host's data directory"}},
	"check":        {offline},
	"cluster-info": {ignores("as as-group as-uid as-user-extra", nil, "the command only checks the connection")},

	"compose config":  {offline, ignores("format", anyOf(with("quiet"), with("services"), with("volumes")), "the command prints no Compose file")},
	"compose convert": {offline},
	"compose ls": {
		ignores("file env-file project-name project-directory", nil, "the command lists all projects"),
		ignores("format", with("quiet"), "--quiet prints only names"),
	},
	"compose ps":   {ignores("format", with("quiet"), "--quiet prints only names")},
	"compose down": nil, "compose exec": nil, "compose logs": nil, "compose pull": nil, "compose restart": nil,
	"compose run": nil, "compose start": nil, "compose stop": nil, "compose up": nil,

	"config check": {offline}, "config schema": {offline},
	"credential create": {newCredential},
	"credential ls":     nil, "credential revoke": nil,
	"dashboard":      {ignores("request-timeout", nil, "it does not limit the browser's requests")},
	"dashboard link": {ignores("namespace", nil, "the link shows all namespaces that its user can read")},
	"doctor":         nil,
	"down":           {ignores("request-timeout disable-compression", nil, "the command uses its own connection to the agent")},
	"history":        nil,
	"https acme":     {allNamespaces}, "https local": {allNamespaces}, "https off": {allNamespaces},
	"https retry": {allNamespaces}, "https status": {allNamespaces}, "https ca": nil,
	"image push": nil, "image rm": nil,
	"image load": {transfer}, "image pull": {transfer},
	"image ls":   {ignores("node", with("cluster"), "--cluster lists the images that are available on every node")},
	"join":       nil,
	"kubeconfig": {newCredential},
	"leave":      nil,
	"log-level":  nil,
	"manifest":   {offline},
	"members":    nil,
	"notify add": {ignores("namespace", nil, "a destination gets the problems of all namespaces")},
	"notify ls":  nil, "notify rm": nil, "notify test": nil,
	"rebalance": {allNamespaces},
	"reconnect": {noRequests}, "recover": {noRequests},
	"restart":        {ignores("timeout", without("wait"), "with --wait=false, the command does not wait")},
	"rolling-update": {ignores("container image-pull-policy deployment-label-key", without("image"), "it applies only with --image")},

	"snapshot backups": nil,
	"snapshot restore": {allNamespaces, transfer}, "snapshot restore-from": {allNamespaces}, "snapshot save": {allNamespaces, transfer},

	"token create": nil, "token list": nil,
	"top": {overridden}, "trace": nil, "up": nil,
	"upgrade": {ignores("timeout min-ready snapshot-dir", with("confirm"), "--confirm installs no release and saves no snapshot")},
	"version": {{offline.flags, func(c invocation) bool { return with("client")(c) && offline.when(c) }, "with --client, the command contacts no cluster"}},

	"volume adopt": nil, "volume backup": nil, "volume backups": nil, "volume cancel": nil, "volume du": nil, "volume export": nil,
	"volume failover": nil, "volume import": nil, "volume move": nil, "volume rm-files": nil, "volume undelete": nil,
	"volume ls":         {overridden},
	"volume repository": {ignores("key-file ca-file read-only reinitialize", not(hasArguments), "without a name and a location, the command only lists the repositories")},
	"volume restore":    {ignores("namespace class", with("missing"), "--missing restores the existing PVCs of all namespaces")},
	"volume rm-orphan":  {ignores("namespace", nil, "NODE/ID selects the data, whatever its namespace is")},

	"why": {overridden, ignores("stack-traces", anyOf(with("evidence"), listsProblems), "it applies only to the explanation of an object")},

	"wireguard off": nil, "wireguard on": nil, "wireguard status": nil,
}

// warnOfIgnoredFlags prints a warning for each flag on the command line that has no effect.
func warnOfIgnoredFlags(w io.Writer, c invocation) {
	if kubectl.IsUpstream(c.cmd) {
		return
	}
	var reported []string
	for _, rule := range slices.Concat(ignoredFlags[pathOf(c.cmd)], ignoredEverywhere) {
		for _, name := range rule.flags {
			if c.cmd.Flags().Changed(name) && !slices.Contains(reported, name) && (rule.when == nil || rule.when(c)) {
				fmt.Fprintf(w, "Warning: --%s has no effect: %s\n", name, rule.reason)
				reported = append(reported, name)
			}
		}
	}
}

// invocation is a command with its parsed flags and arguments.
type invocation struct {
	cmd   *cobra.Command
	args  []string
	agent *connection.Agent
}

type condition func(invocation) bool

// with holds if a flag is true or has a text.
func with(name string) condition {
	return func(c invocation) bool {
		f := c.cmd.Flags().Lookup(name)
		return f != nil && f.Value.String() != "" && f.Value.String() != "false"
	}
}

func without(name string) condition { return not(with(name)) }

func not(holds condition) condition { return func(c invocation) bool { return !holds(c) } }

func anyOf(all ...condition) condition {
	return func(c invocation) bool {
		return slices.ContainsFunc(all, func(holds condition) bool { return holds(c) })
	}
}

func hasArguments(c invocation) bool { return len(c.args) > 0 }

func onHost(c invocation) bool { return connection.ScopeOf(c.cmd) == connection.HostScope }

func listsProblems(c invocation) bool { return !anyOf(hasArguments, with("cluster"), with("from"))(c) }
