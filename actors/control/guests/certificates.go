package guests

import (
	"context"
	"errors"
	"sync"
	"time"

	capi "k8s.io/api/certificates/v1"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/kubernetes/pkg/controller/certificates/approver"
	"k8s.io/kubernetes/pkg/controller/certificates/cleaner"
	"k8s.io/kubernetes/pkg/controller/certificates/signer"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/memfile"
)

const csrResource = "certificatesigningrequests.certificates.k8s.io"

// certificates lists the guests (embedded Kubernetes controllers) that handle certificate requests.
// The number passed to each Run is the controller's worker count.
var certificates = []Guest{
	{
		Name: "approver", Why: "approves kubelet certificate signing requests that qualify for automatic approval", Kinds: []string{csrResource},
		Account: "certificate-controller", Package: controllers + "certificates",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			c := approver.NewCSRApprovingController(ctx, h.Client, h.Informers.Certificates().V1().CertificateSigningRequests())
			return func(ctx context.Context) { c.Run(ctx, 5) }, nil
		},
	},
	{
		Name: "signer", Why: "signs approved certificate signing requests", Kinds: []string{csrResource},
		Account: "certificate-controller", Package: controllers + "certificates", New: newSigner,
	},
	{
		Name: "certificatecleaner", Why: "deletes old certificate signing requests", Kinds: []string{csrResource},
		Account: "certificate-controller", Package: controllers + "certificates/cleaner",
		New: func(_ context.Context, h Host) (func(context.Context), error) {
			all := h.Informers.Certificates().V1().CertificateSigningRequests()
			c := cleaner.NewCSRCleanerController(h.Client.CertificatesV1().CertificateSigningRequests(), all)
			return func(ctx context.Context) {
				h.Informers.WaitForCacheSync(ctx.Done()) // otherwise its first pass finds nothing, and the next is an hour later
				c.Run(ctx, 1)
			}, nil
		},
	},
	{
		Name: "podcertificatecleaner", Why: "deletes old pod certificate requests", Kinds: []string{api.PodCertificateRequests},
		Account: "podcertificaterequestcleaner", Package: controllers + "certificates/cleaner",
		New: func(_ context.Context, h Host) (func(context.Context), error) {
			const maxAge, interval = 15 * time.Minute, 5 * time.Minute // as in kube-controller-manager
			c := cleaner.NewPCRCleanerController(h.Client, h.Informers.Certificates().V1().PodCertificateRequests(), hostClock(h.Now), maxAge, interval)
			return func(ctx context.Context) {
				h.Informers.WaitForCacheSync(ctx.Done())
				c.Run(ctx, 1)
			}, nil
		},
	},
}

// hostClock adapts [Host.Now] to the clock interface of Kubernetes' controllers.
type hostClock func() time.Time

// Now returns the current time.
func (c hostClock) Now() time.Time { return c() }

// Since returns the time that has elapsed since t.
func (c hostClock) Since(t time.Time) time.Duration { return c().Sub(t) }

// signers lists the signer names that the embedded signing controller serves.
var signers = []string{capi.KubeAPIServerClientSignerName, capi.KubeAPIServerClientKubeletSignerName, capi.KubeletServingSignerName}

func newSigner(ctx context.Context, h Host) (func(context.Context), error) {
	if h.CA == nil {
		return nil, errors.New("this node has no CA to sign certificates with")
	}
	current := func() ([]byte, error) { return h.CA().PEM() }
	caPEM, err := current()
	if err != nil {
		return nil, err
	}
	// Kubernetes' signer reads its certificate and key only from files. One in-memory file holds both.
	ca, err := memfile.New(caPEM)
	if err != nil {
		return nil, err
	}
	var all []*signer.CSRSigningController
	for _, name := range signers {
		c, err := signer.NewCSRSigningController(ctx, name, name, h.Client, h.Informers.Certificates().V1().CertificateSigningRequests(), ca.Name(), ca.Name(), pki.UserLifeMax)
		if err != nil {
			ca.Close()
			return nil, err
		}
		all = append(all, c)
	}
	return func(ctx context.Context) {
		defer ca.Close() // the signers reload this file while they run
		var running sync.WaitGroup
		running.Go(func() {
			if err := pki.FollowFile(ctx, h.Hub, ca.Name(), caPEM, current); err != nil {
				utilruntime.HandleErrorWithContext(ctx, err, "cannot switch the signer to the new CA")
			}
		})
		for _, c := range all {
			running.Go(func() { c.Run(ctx, 5) })
		}
		running.Wait()
	}, nil
}
