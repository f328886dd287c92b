package datadir

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// caDir returns the directory that has the node's CA.
func (d *Dir) caDir() string {
	if d.isMember() {
		return d.path(PKIDir)
	}
	return d.path(SingleNodeDir)
}

func (d *Dir) expiredCARemedy() string {
	return fmt.Sprintf(`if the clock is correct, stop the agent and run "%s" on every server`, d.Command("ca", "renew"))
}

// RenewCA implements "troupe ca renew" on a stopped server or single node.
func RenewCA(s *settings.Settings, log *slog.Logger, out io.Writer) error {
	d, err := Read(s.Dirs(), log)
	if err != nil {
		return err
	}
	if !pki.Inspect(d.caDir()).HasCAKey {
		return fmt.Errorf("%s has no CA key: run this on the servers, from which worker nodes get the renewed CA", d.Data)
	}
	sealer, err := d.readSealer()
	if err != nil {
		return err
	}
	store, err := pki.Open(d.caDir(), nil)
	if err != nil {
		return err
	}
	if _, err := store.OpenCA(sealer); err != nil {
		return err
	}
	renewed, err := store.RenewCAs()
	if err != nil {
		return err
	}
	expires := store.CA().NotAfter.UTC().Format(time.RFC3339)
	if !renewed {
		fmt.Fprintf(out, "the CA is valid until %s: nothing was changed\n", expires)
		return nil
	}
	fmt.Fprintf(out, "the CA is renewed until %s: repeat this on any other servers, start the agents, and replace kubeconfigs with \"troupe kubeconfig\"\n", expires)
	return nil
}
