package dashboard

import (
	"cmp"
	"crypto/x509"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// certificateUse is the reference of an Ingress or a Gateway to a TLS Secret.
type certificateUse struct {
	by     api.Object
	secret api.Key
	hosts  []string
}

func (p *Page) certificateUses(namespace string) (all []certificateUse) {
	for _, ing := range journal.ListOrSkip[*networkingv1.Ingress](p.Hub, namespace) {
		for _, c := range ingressapi.Certificates(ing) {
			all = append(all, certificateUse{ing, ingressapi.SecretKey(ing, c.Secret), c.Hosts})
		}
	}
	for _, gateway := range journal.DecodeAllOrSkip[*api.Custom](p.Hub.List(gatewayapi.Gateways, namespace)) {
		for _, l := range gatewayapi.ListenersOf(gateway) {
			for _, ref := range l.TLS.CertificateRefs {
				if key, ok := ref.Secret(gateway.GetNamespace()); ok {
					all = append(all, certificateUse{gateway, key, []string{cmp.Or(l.Hostname, "*")}})
				}
			}
		}
	}
	return all
}

// listCertificates is the page of the TLS certificates. A row has the state of its Ingress or Gateway.
func (p *Page) listCertificates(r *http.Request) view {
	params := r.URL.Query()
	search := p.parseSearch(params.Get("q"))
	found := slices.DeleteFunc(p.certificateUses(search.namespace), func(u certificateUse) bool {
		if !search.matchesLabels(u.by) {
			return true
		}
		if len(search.words) == 0 {
			return false
		}
		texts := append([]string{u.by.GetNamespace() + "/" + u.by.GetName(), u.secret.Name}, u.hosts...)
		return !matches(search.words, texts...)
	})
	shown, pages := paginate(certificatesPage, params, found)
	var users []api.Object // the Ingresses and Gateways
	for _, u := range shown {
		users = append(users, u.by)
	}
	users = slices.Compact(users)
	states := statesOf(r.Context(), p, users)
	t := table{Caption: "Certificates", Empty: noneFound("certificates", params.Get("q")), Columns: []column{
		{Name: "Hosts"}, {Name: "Used by"}, {Name: "State", Class: "status"}, {Name: "Expires"}, {Name: "Issuer"}, {Name: "Secret"},
	}}
	for _, u := range shown {
		s := states[slices.Index(users, u.by)]
		usedBy := nameCell(u.by)
		usedBy.More = p.kindAndNamespace(api.KeyOf(u.by))
		leaf, cause := p.leafCertificate(u.secret)
		expires, issuer := cell{Text: "unknown", More: cause}, cell{}
		if leaf != nil {
			issuer.Text = abbreviate(cmp.Or(leaf.Issuer.CommonName, leaf.Issuer.String()), 60)
			expires = cell{Text: "in " + duration.HumanDuration(time.Until(leaf.NotAfter)), More: leaf.NotAfter.UTC().Format(time.DateOnly)}
			if time.Now().After(leaf.NotAfter) { // "troupe why" does not check a certificate that another controller serves
				expires.Text = age(leaf.NotAfter) + " ago"
				s.Level = levelBad
				s.Word = "Expired"
			}
		}
		if len(u.hosts) == 0 {
			u.hosts = []string{"*"}
		}
		t.Rows = append(t.Rows, []cell{textItems(u.hosts), usedBy, stateCell(s), expires, issuer, p.reference(u.secret)})
	}
	return view{"list", t.Caption, list{Search: params.Get("q"), Hint: "host, name, ns:NAMESPACE or label=value", Table: t, Pages: pages}}
}

// leafCertificate returns the first certificate of a TLS Secret, or the cause why it cannot.
func (p *Page) leafCertificate(key api.Key) (leaf *x509.Certificate, cause string) {
	if !p.Hub.viewer.CanRead(key) {
		return nil, "you cannot read the Secret"
	}
	secret := journal.LookupOrSkip[*corev1.Secret](p.Hub, key)
	if secret == nil {
		return nil, "the Secret does not exist"
	}
	chain, err := cert.ParseCertsPEM(secret.Data[corev1.TLSCertKey])
	if err != nil {
		return nil, "the Secret has no valid certificate"
	}
	return chain[0], ""
}
