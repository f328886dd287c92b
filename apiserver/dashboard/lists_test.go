package dashboard_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// busyWorld (world_test.go) is a fake cluster with two ready nodes, the pods of cart in default, and payments-0 in
// shop. w.get is an administrator's request, and w.grant(user, namespace, resources...) creates a user who can only
// read those. shows requires its texts in order, and text strips the markup.

func omits(t *testing.T, page string, unwanted ...string) {
	t.Helper()
	for _, u := range unwanted {
		if strings.Contains(page, u) {
			t.Errorf("unexpected %q in\n%s", u, page)
		}
	}
}

// ListClusterImages implements [messages.ImagesServer].
func (a agents) ListClusterImages(context.Context, *messages.ListClusterImages) (*messages.ClusterImageList, error) {
	return &messages.ClusterImageList{Images: []*messages.ClusterImage{
		{Name: "registry.example/shop:1", Architecture: "amd64", Id: "sha256:0123456789abcdef", Size: 30 << 20, Loaded: timestamppb.New(a.w.ago(9 * time.Hour).Time)},
		{Name: "registry.example/shop:2", Architecture: "arm64", Id: "sha256:fedcba9876543210", Size: 31 << 20, Loaded: timestamppb.New(a.w.ago(4 * time.Hour).Time), InUse: true},
	}}, nil
}

func TestImages(t *testing.T) {
	w := busyWorld(t)
	shows(t, text(w.get("images").Body.String()), "shop:2 arm64 fedcba987654 31 MiB yes 4h ago", "shop:1 amd64 0123456789ab 30 MiB no")
	omits(t, w.get("images?q=arm").Body.String(), "shop:1")
	if a := w.getAs(w.grant("dev", "default", "*"), "images?of=pods/default/a"); a.Code != http.StatusForbidden {
		t.Errorf("a tenant gets status %d", a.Code)
	}
}

// busyWorld's PVC pages was backed up 5 hours ago, and copied to its standby on n1 20 minutes ago. The Secret defines a
// backup repository, and records the last backup of the cluster state.
func TestBackups(t *testing.T) {
	w := busyWorld(t)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: named("shop", "orders"), Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pv-2"}}
	w.volumes = append(w.volumes, &messages.VolumeSummary{Name: "pv-2", Claim: "shop/orders", BackupSchedule: "@daily", BackupRepository: "offsite"})
	repository := &corev1.Secret{ObjectMeta: named("kube-system", persistent.RepositoryPrefix+"offsite"), Type: persistent.RepositoryType}
	persistent.SetRepositoryStatus(repository, persistent.RepositoryStatus{StateBackedUp: w.ago(9 * time.Hour).Time, StateError: "access denied"})
	w.put(claim, repository)
	shows(t, text(w.get("backups").Body.String()), "pages default Bound 5h ago", "20m ago on n1", "orders shop", "never @daily offsite", "offsite 9h ago", "Failed access denied")
	page := text(w.getAs(w.grant("dev", "default", "*"), "backups").Body.String())
	shows(t, page, "pages default Bound 5h ago")
	omits(t, page, "orders", "offsite", "cluster state")
}

// busyWorld's Ingress site serves wiki.example.org with the Secret tls, which is missing at first. 721 hours are just
// over 30 days.
func TestCertificates(t *testing.T) {
	for validity, want := range map[time.Duration]string{721 * time.Hour: " in 30d ", -721 * time.Hour: " Expired "} {
		w := busyWorld(t)
		viewer := w.grant("viewer", "default", "pods", "ingresses")
		shows(t, text(w.get("certificates").Body.String()), "wiki.example.org site Ingress in default", "the Secret does not exist")
		shows(t, w.getAs(viewer, "certificates").Body.String(), "you cannot read the Secret")
		key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		template := &x509.Certificate{Subject: pkix.Name{CommonName: "Example CA"}, NotAfter: w.now.Add(validity)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		w.put(&corev1.Secret{ObjectMeta: named("default", "tls"), Data: map[string][]byte{corev1.TLSCertKey: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}})
		shows(t, text(w.get("certificates").Body.String()), want, "Example CA tls")
		omits(t, text(w.getAs(viewer, "certificates").Body.String()), want, "Example CA")
	}
}

// Statuses counts 2xx at index 1 and 5xx at index 4. Both nodes report the same counts, so default/site has 2 failures
// in 8 requests. The HTTPRoute of the same name must not count.
func TestIngressErrorsTakeOneQueryPerNode(t *testing.T) {
	w := busyWorld(t)
	w.put(&networkingv1.Ingress{ObjectMeta: named("shop", "site")}, &networkingv1.Ingress{ObjectMeta: named("shop", "idle")})
	var queries atomic.Int32
	w.page.RouteStats = func(context.Context, string, string, string) ([]table.RouteStats, error) {
		queries.Add(1)
		stats := func(kind, namespace string, succeeded, failed uint64) table.RouteStats {
			return table.RouteStats{Route: table.Route{Kind: kind, Namespace: namespace, Name: "site"}, Window: time.Minute, Recent: table.Counts{Statuses: [5]uint64{1: succeeded, 4: failed}}}
		}
		return []table.RouteStats{stats("Ingress", "default", 3, 1), stats("HTTPRoute", "default", 0, 9), stats("Ingress", "shop", 0, 5)}, nil
	}
	shows(t, text(w.get("ingresses.networking.k8s.io").Body.String()), "site default", "25.0% of 8 requests", "site shop", "100.0% of 10 requests")
	if n := queries.Load(); n != 2 {
		t.Errorf("%d queries for 2 ready nodes", n)
	}
}

func TestNamespaceSelector(t *testing.T) {
	w := busyWorld(t)
	for _, path := range []string{"", "pods", "services", "events", "changes", "backups", "certificates", "secrets"} {
		page := w.get(path + "?ns=shop").Body.String()
		shows(t, page, `action="./`+path+`"`, "<option>default<", "<option selected>shop<", `href="./pods?ns=shop"`)
		omits(t, text(page), "default")
		if path != "" {
			shows(t, page, `name="ns" value="shop"`)
		}
	}
	shows(t, text(w.get("pods?ns=shop").Body.String()), "payments-0")
	shows(t, text(w.get("pods?ns=shop&q=ns:default").Body.String()), "cart")
	shows(t, text(w.get("namespaces?ns=shop").Body.String()), "default", "shop")
	dev := w.grant("dev", "default", "pods")
	shows(t, w.getAs(dev, "pods").Body.String(), "<option>default</option></select>")
	omits(t, w.getAs(dev, "pods?ns=shop").Body.String(), "payments")
}
