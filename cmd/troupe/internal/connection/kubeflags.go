package connection

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// Groups of kubectl's global flags. A command's own flag of the same name hides the global one.
var (
	// selectingFlags make a command use a kubeconfig.
	selectingFlags = []string{"kubeconfig", "context", "cluster", "user", "server"}
	// tlsFlags have no meaning on the agent's socket.
	tlsFlags = []string{"certificate-authority", "client-certificate", "client-key", "tls-server-name", "insecure-skip-tls-verify", "username", "password"}
	// identityFlags apply to a kubeconfig and to the agent's socket.
	identityFlags = []string{"token", "as", "as-group", "as-uid", "as-user-extra"}
)

// kubeFlags holds kubectl's global connection flags.
type kubeFlags struct {
	global    *pflag.FlagSet // the root command's persistent flags; nil if there is no command line
	file      string
	overrides clientcmd.ConfigOverrides
	extras    []string // KEY=VALUE

	restrictPlugins func(*rest.Config) *rest.Config // from --kuberc; nil without it
}

// register adds the flags to root.
func (k *kubeFlags) register(root *cobra.Command) {
	k.global = root.PersistentFlags()
	flags := k.global
	cluster := &k.overrides.ClusterInfo
	user := &k.overrides.AuthInfo
	flags.StringVar(&k.file, "kubeconfig", "", "Kubeconfig file of the cluster to connect to")
	flags.StringVar(&k.overrides.CurrentContext, "context", "", "Kubeconfig context to use")
	flags.StringVar(&k.overrides.Context.Cluster, "cluster", "", "Kubeconfig cluster to use")
	flags.StringVar(&k.overrides.Context.AuthInfo, "user", "", "Kubeconfig user to use")
	flags.StringVarP(&cluster.Server, "server", "s", "", "URL of the API server; turns off failover to the kubeconfig's other servers")
	flags.StringVar(&cluster.CertificateAuthority, "certificate-authority", "", "File with the CA certificate that verifies the server")
	flags.StringVar(&cluster.TLSServerName, "tls-server-name", "", "Name to verify in the server's certificate")
	flags.BoolVar(&cluster.InsecureSkipTLSVerify, "insecure-skip-tls-verify", false, "Do not verify the server's certificate; this makes the connection insecure")
	flags.BoolVar(&cluster.DisableCompression, "disable-compression", false, "Do not request compressed responses")
	flags.StringVar(&user.ClientCertificate, "client-certificate", "", "File with the client certificate")
	flags.StringVar(&user.ClientKey, "client-key", "", "File with the key of the client certificate")
	flags.StringVar(&user.Token, "token", "", "Bearer token to authenticate with")
	flags.StringVar(&user.Username, "username", "", "User name for basic authentication with a proxy in front of the API server")
	flags.StringVar(&user.Password, "password", "", "Password for basic authentication with a proxy in front of the API server")
	flags.StringVar(&user.Impersonate, "as", "", "User or service account to impersonate")
	flags.StringArrayVar(&user.ImpersonateGroups, "as-group", nil, "Group to impersonate; can be repeated")
	flags.StringVar(&user.ImpersonateUID, "as-uid", "", "UID to impersonate")
	flags.StringArrayVar(&k.extras, "as-user-extra", nil, "Extra attribute of the impersonated user, as KEY=VALUE; can be repeated")
	flags.String("cache-dir", "", "Has no effect: troupe keeps no cache on disk")

	k.completeNames(root, "context", func(c *clientcmdapi.Config) []string { return slices.Sorted(maps.Keys(c.Contexts)) })
	k.completeNames(root, "cluster", func(c *clientcmdapi.Config) []string { return slices.Sorted(maps.Keys(c.Clusters)) })
	k.completeNames(root, "user", func(c *clientcmdapi.Config) []string { return slices.Sorted(maps.Keys(c.AuthInfos)) })
}

// completeNames completes the value of flag with names from the kubeconfig.
func (k *kubeFlags) completeNames(root *cobra.Command, flag string, names func(*clientcmdapi.Config) []string) {
	cmdutil.CheckErr(root.RegisterFlagCompletionFunc(flag, func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		config, err := loadingRules(k.file).Load()
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		return names(config), cobra.ShellCompDirectiveNoFileComp
	}))
}

// firstGiven returns the first of the named global flags that is on the command line, or "".
func (k *kubeFlags) firstGiven(names ...string) string {
	for _, name := range names {
		if k.global != nil && k.global.Changed(name) {
			return name
		}
	}
	return ""
}

// impersonation returns the user that the flags impersonate, if any.
func (k *kubeFlags) impersonation() (rest.ImpersonationConfig, error) {
	user := k.overrides.AuthInfo
	as := rest.ImpersonationConfig{UserName: user.Impersonate, UID: user.ImpersonateUID, Groups: user.ImpersonateGroups}
	for _, extra := range k.extras {
		key, value, ok := strings.Cut(extra, "=")
		if !ok {
			return as, fmt.Errorf("--as-user-extra %s: want KEY=VALUE", extra)
		}
		if as.Extra == nil {
			as.Extra = map[string][]string{}
		}
		as.Extra[key] = append(as.Extra[key], value)
	}
	return as, nil
}

// loadingRules finds a kubeconfig as kubectl does: file, else KUBECONFIG, else ~/.kube/config.
func loadingRules(file string) *clientcmd.ClientConfigLoadingRules {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = file
	rules.WarnIfAllMissing = false
	rules.MigrationRules = nil
	return rules
}

// kubeContext is the context of a kubeconfig that a command uses, with the flags applied.
type kubeContext struct {
	name      string
	namespace string
	cluster   *clientcmdapi.Cluster
	config    *rest.Config
}

// load reads the kubeconfig and applies the flags. If the context exists, the result has its
// namespace even when there is an error.
func (k *kubeFlags) load(file string) (kubeContext, error) {
	rules := loadingRules(file)
	c, err := k.loadContext(rules)
	if err != nil {
		err = fmt.Errorf("kubeconfig %s: %w", strings.Join(rules.GetLoadingPrecedence(), ", "), err)
	}
	return c, err
}

func (k *kubeFlags) loadContext(rules *clientcmd.ClientConfigLoadingRules) (c kubeContext, err error) {
	// --server and the flags for credentials can take the place of a file.
	needsFile := rules.ExplicitPath != "" || k.overrides.ClusterInfo.Server == ""
	if needsFile && !slices.ContainsFunc(rules.GetLoadingPrecedence(), mayExist) {
		return c, errors.New(`no such file: create it with "troupe kubeconfig" on a server`)
	}
	raw, err := rules.Load()
	if err != nil {
		return c, err
	}
	c.name = cmp.Or(k.overrides.CurrentContext, raw.CurrentContext)
	switch selected := raw.Contexts[c.name]; {
	case selected != nil:
		c.namespace = selected.Namespace
	case c.name != "":
		return c, fmt.Errorf(`context %q does not exist: "troupe config get-contexts" lists the contexts`, c.name)
	case k.firstGiven("server", "cluster") == "":
		return c, errors.New(`there is no current context: select one with --context or "troupe config use-context"`)
	}
	as, err := k.impersonation()
	if err != nil {
		return c, err
	}
	overrides := k.overrides
	overrides.AuthInfo.ImpersonateUserExtra = as.Extra
	client := clientcmd.NewNonInteractiveClientConfig(*raw, c.name, &overrides, rules)
	c.config, err = client.ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return c, fmt.Errorf("context %q has no cluster with a server", c.name)
	} else if err != nil {
		return c, err
	}
	if overrides.AuthInfo.Token != "" {
		c.config.BearerTokenFile = "" // client-go would prefer the file to --token
	}
	if k.restrictPlugins != nil {
		c.config = k.restrictPlugins(c.config)
	}
	merged, err := client.MergedRawConfig()
	if err != nil {
		return c, err
	}
	c.cluster = merged.Clusters[merged.Contexts[merged.CurrentContext].Cluster]
	return c, nil
}

// mayExist reports whether path exists, or is in a directory that this user cannot read.
func mayExist(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}
