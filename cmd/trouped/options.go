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
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// parse reads and validates the agent's settings. Flags override the file of --config.
func parse(args []string) (*settings.Settings, error) { return parseWith(args, datadir.Recorded) }

// parseWith is parse for a node whose name and ranges default to those that recorded returns.
func parseWith(args []string, recorded func(dirs agentdirs.Dirs, join string) agentdirs.Settings) (*settings.Settings, error) {
	o := &settings.Settings{Config: *config.Default()}
	defaults.Unset(&o.Config)
	// Again reloads the configuration, with the running node's name and ranges as the defaults.
	o.Again = func() (*settings.Settings, error) {
		return parseWith(args, func(agentdirs.Dirs, string) agentdirs.Settings {
			return agentdirs.Settings{Node: o.Name, PodCIDR: o.PodCIDR, ServiceCIDR: o.ServiceCIDR}
		})
	}
	// A first pass finds only --config, because the file supplies the defaults of the other flags.
	var file string
	find := pflag.NewFlagSet("trouped", pflag.ContinueOnError)
	find.ParseErrorsAllowlist.UnknownFlags = true
	find.Usage = func() {}
	find.StringVar(&file, "config", "", "")
	if err := find.Parse(args); err != nil && !errors.Is(err, pflag.ErrHelp) {
		return nil, err
	}
	if file != "" {
		if err := config.Load(&o.Config, file); err != nil {
			return nil, err
		}
	}
	flags := pflag.NewFlagSet("trouped", pflag.ContinueOnError)
	flags.StringVar(&file, "config", file, "Agent configuration file (YAML); flags override it, and \"troupe config schema\" lists its keys")
	config.AddFlags(flags, &o.Config)
	flags.BoolVar(&o.Restart, "restart", false, "Have the keeper restart the agent if it exits for any reason other than \"troupe down\" or \"troupe leave\"")
	flags.BoolVar(&o.Recover, "recover", false, "After a permanent loss of quorum: make this server the only one of its cluster, and exit; \"troupe recover\" uses it")
	flags.StringVar(&o.Restore.File, "restore", "", "Replace the journal with this snapshot file, and exit; \"troupe snapshot restore\" uses it")
	flags.StringVar(&o.Restore.SealKey, "seal-key", "", "With --restore: the seal.key of the node that saved the snapshot, if that is another node")
	flags.BoolVar(&o.Restore.ForceNewCluster, "force-new-cluster", false, "With --restore or --recover: make this server the only one of its cluster, even if other servers are running")
	flags.BoolVar(&o.CheckData, "check-data", false, "Verify the data directory, print the result as JSON, and exit; \"troupe doctor\" uses it")
	flags.BoolVar(&o.CheckJoin, "check-join", false, "Verify that this node is a member of the join token's cluster, and exit; \"troupe up\" uses it")
	flags.BoolVar(&o.CheckUpgrade, upgrade.CheckFlag, false, "Verify that this version can run with the other flags and the data directory, print the version, and exit; \"troupe upgrade\" uses it")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: trouped takes flags only", flags.Arg(0))
	}
	if o.CheckData || o.CheckJoin || o.Restore.File != "" {
		o.Name = "offline" // unused: the data directory has the name, and the host name may be invalid
	}
	o.Join = os.Getenv(agentdirs.JoinToken) // unlike a flag, it is hidden from other users
	os.Unsetenv(agentdirs.JoinToken)        // a restarted agent does not need it
	defaults.Apply(&o.Config, recorded(o.Dirs(), o.Join))
	if o.Name == "" {
		host, err := os.Hostname()
		if o.Name = strings.ToLower(host); o.Name == "" {
			return nil, fmt.Errorf("cannot read the host name: %w; set the node name with --name", err)
		}
	}
	o.Given = o.Values() // before complete resolves the remaining defaults
	return o, complete(o)
}

// complete validates the settings and parses their values.
func complete(o *settings.Settings) (err error) {
	if err := o.Complete(); err != nil {
		return err
	}
	o.Pods, _ = o.PodRanges()
	o.Services.Prefix, _ = o.ServiceRanges()
	o.SetNetwork(o.NetworkOptions())
	if o.Services.NodePorts, err = api.ParsePortRange(o.NodePortRange); err != nil {
		return fmt.Errorf("--service-node-port-range: %w", err)
	}
	if o.Advertise != "" {
		if o.Address, o.Address6, err = config.AdvertiseAddresses(o.Advertise); err != nil {
			return fmt.Errorf("--advertise: %w", err)
		}
	}
	if err := o.ParseRegistration(); err != nil {
		return err
	}
	if o.Audit.PolicyFile != "" {
		if o.AuditPolicy, err = auditpolicy.Load(o.Audit.PolicyFile); err != nil {
			return err
		}
	}
	if o.Authentication != "" {
		if o.OIDC, err = oidc.Load(o.Authentication, tokens.Issuers(o.ClusterDomain)); err != nil {
			return err
		}
	}
	// The agent deletes unknown containers and cgroups there, so two agents must not share them.
	o.ContainerdNamespace, o.CgroupParent = cmp.Or(o.ContainerdNamespace, o.Dirs().Name()), cmp.Or(o.CgroupParent, o.Dirs().Name())
	return o.Level.UnmarshalText([]byte(o.LogLevel))
}
