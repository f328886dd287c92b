package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/defaults"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/agent/upgrade"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/oidc"
	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/cmd/internal/auditpolicy"
	"github.com/troupe-sh/troupe/deploy/signature"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// parse reads and validates the agent's settings. Flags override the file of --config.
func parse(args []string) (*settings.Settings, error) { return parseWith(args, datadir.Recorded) }

// parseWith is parse for a node whose name and ranges default to those that recorded returns.
func parseWith(args []string, recorded func(dirs agentdirs.Dirs, join string) agentdirs.Settings) (*settings.Settings, error) {
	opts := &settings.Settings{Config: *config.Default()}
	defaults.Unset(&opts.Config) // clears the pod and Service CIDRs, so that defaults.Apply can tell if they were specified
	// Again reloads the configuration, with the running node's name and ranges as the defaults.
	opts.Again = func() (*settings.Settings, error) {
		return parseWith(args, func(agentdirs.Dirs, string) agentdirs.Settings {
			return agentdirs.Settings{
				Node: opts.Name, PodCIDR: opts.PodCIDR, ServiceCIDR: opts.ServiceCIDR,
				ContainerdNamespace: opts.ContainerdNamespace, CgroupParent: opts.CgroupParent,
			}
		})
	}
	// A first pass finds only --config, because the file supplies the defaults of the other flags.
	var file string
	firstPass := pflag.NewFlagSet("trouped", pflag.ContinueOnError)
	firstPass.ParseErrorsAllowlist.UnknownFlags = true
	firstPass.Usage = func() {}
	firstPass.StringVar(&file, "config", "", "")
	if err := firstPass.Parse(args); err != nil && !errors.Is(err, pflag.ErrHelp) {
		return nil, err
	}
	if file != "" {
		if err := config.Load(&opts.Config, file); err != nil {
			return nil, err
		}
	}
	flags := pflag.NewFlagSet("trouped", pflag.ContinueOnError)
	flags.StringVar(&file, "config", file, "Agent configuration file (YAML); flags override it, and \"troupe config schema\" lists its keys")
	config.AddFlags(flags, &opts.Config)
	flags.BoolVar(&opts.Restart, "restart", false, "Have the keeper restart the agent if it exits for any reason other than \"troupe down\" or \"troupe leave\"")
	flags.BoolVar(&opts.Recover, "recover", false, "After a permanent loss of quorum: make this server the only one of its cluster, and exit; \"troupe recover\" uses it")
	flags.BoolVar(&opts.RenewCA, "renew-ca", false, "Renew the cluster's expired CA with the same key, and exit; \"troupe ca renew\" uses it")
	flags.StringVar(&opts.Restore.File, "restore", "", "Replace the journal with this snapshot file, and exit; \"troupe snapshot restore\" uses it")
	flags.StringVar(&opts.Restore.SealKey, "seal-key", "", "With --restore: the seal.key of the node that saved the snapshot, if that is another node")
	flags.BoolVar(&opts.Restore.ForceNewCluster, "force-new-cluster", false, "With --restore or --recover: make this server the only one of its cluster, even if other servers are running")
	flags.BoolVar(&opts.CheckData, "check-data", false, "Verify the data directory, print the result as JSON, and exit; \"troupe doctor\" uses it")
	flags.BoolVar(&opts.CheckJoin, "check-join", false, "Verify that this node is a member of the join token's cluster, and exit; \"troupe up\" uses it")
	flags.BoolVar(&opts.CheckUpgrade, upgrade.CheckFlag, false, "Verify that this version can run with the other flags and the data directory, print the version, and exit; \"troupe upgrade\" uses it")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: trouped takes flags only", flags.Arg(0))
	}
	if opts.CheckData || opts.CheckJoin || opts.Restore.File != "" {
		opts.Name = "offline" // unused: the data directory has the name, and the host name may be invalid
	}
	opts.Join = os.Getenv(agentdirs.JoinToken) // unlike a flag, it is hidden from other users
	os.Unsetenv(agentdirs.JoinToken)           // a restarted agent does not need it
	last := recorded(opts.Dirs(), opts.Join)
	defaults.Apply(&opts.Config, last)
	if opts.Name == "" {
		host, err := os.Hostname()
		opts.Name = strings.ToLower(host)
		if opts.Name == "" {
			return nil, fmt.Errorf("cannot read the host name: %w; set the node name with --name", err)
		}
	}
	opts.Given = opts.Values() // before complete resolves the remaining defaults
	opts.ContainerdNamespace = cmp.Or(opts.ContainerdNamespace, last.ContainerdNamespace)
	opts.CgroupParent = cmp.Or(opts.CgroupParent, last.CgroupParent)
	return opts, complete(opts)
}

// complete validates the settings and parses their values.
func complete(opts *settings.Settings) (err error) {
	if err := opts.Complete(); err != nil {
		return err
	}
	// These are the IPv4 ranges. SetNetwork stores the IPv6 ranges.
	opts.Pods, _ = opts.PodRanges()
	opts.Services.Prefix, _ = opts.ServiceRanges()
	opts.SetNetwork(opts.NetworkOptions())
	if opts.Services.NodePorts, err = api.ParsePortRange(opts.NodePortRange); err != nil {
		return fmt.Errorf("--service-node-port-range: %w", err)
	}
	if opts.Advertise != "" {
		if opts.Address, opts.Address6, err = config.AdvertiseAddresses(opts.Advertise); err != nil {
			return fmt.Errorf("--advertise: %w", err)
		}
	}
	if err := opts.ParseRegistration(); err != nil {
		return err
	}
	if opts.Audit.PolicyFile != "" {
		if opts.AuditPolicy, err = auditpolicy.Load(opts.Audit.PolicyFile); err != nil {
			return err
		}
	}
	if opts.Authentication != "" {
		if opts.OIDC, err = oidc.Load(opts.Authentication, tokens.Issuers(opts.ClusterDomain)); err != nil {
			return err
		}
	}
	if opts.ReleaseKey != "" {
		if _, err := signature.LoadKeys(opts.ReleaseKey); err != nil {
			return fmt.Errorf("--release-key: %w", err)
		}
	}
	// The agent deletes unknown containers and cgroups there, so two agents must not share them.
	opts.ContainerdNamespace = cmp.Or(opts.ContainerdNamespace, opts.Dirs().Name())
	opts.CgroupParent = cmp.Or(opts.CgroupParent, opts.Dirs().Name())
	return opts.Level.UnmarshalText([]byte(opts.LogLevel))
}
