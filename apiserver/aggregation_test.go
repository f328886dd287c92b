package apiserver_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/apiserver/pkg/authentication/request/headerrequest"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	"k8s.io/apiserver/pkg/server/dynamiccertificates"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/cert"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

var flunders = schema.GroupVersionResource{Group: "wardle.example.com", Version: "v1alpha1", Resource: "flunders"}

// extension is an extension API server with one kind. It delegates authentication and authorization to the main
// API server.
type extension struct {
	authn authenticator.Request
	authz authorizer.Authorizer
	port  int32
	ca    []byte // verifies its certificate for flunders.default.svc
	http  *httptest.Server

	client atomic.Pointer[x509.Certificate] // of the last authenticated request
}

// startExtension starts the server with its ServiceAccount, roles and Service. The caller creates the APIService.
func startExtension(t *testing.T, s *apiservertest.Server) *extension {
	t.Helper()
	root := s.Client("")
	must.Get(root.CoreV1().ServiceAccounts("default").Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "wardle"}}, createOptions))(t)
	account := []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "default", Name: "wardle"}}
	must.Get(root.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "wardle"}, Subjects: account, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "system:auth-delegator"},
	}, createOptions))(t)
	must.Get(root.RbacV1().RoleBindings("kube-system").Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "wardle"}, Subjects: account, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "extension-apiserver-authentication-reader"},
	}, createOptions))(t)
	token := must.Get(root.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "wardle", &authenticationv1.TokenRequest{}, createOptions))(t)
	c := tokenClient(t, s, token.Status.Token)
	e := &extension{}
	e.trust(t, c)

	text, key, err := cert.GenerateSelfSignedCertKey("flunders.default.svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	e.ca = text
	e.http = httptest.NewUnstartedServer(e)
	e.http.TLS = &tls.Config{Certificates: []tls.Certificate{must.Get(tls.X509KeyPair(text, key))(t)}, ClientAuth: tls.RequestClientCert}
	e.http.StartTLS()
	t.Cleanup(e.http.Close)
	at := must.Get(url.Parse(e.http.URL))(t)
	e.port = int32(must.Get(strconv.Atoi(at.Port()))(t))
	must.Get(root.CoreV1().Services("default").Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "flunders"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "localhost"},
	}, createOptions))(t)
	return e
}

// trust sets up delegation from the ConfigMap extension-apiserver-authentication.
func (e *extension) trust(t *testing.T, c kubernetes.Interface) {
	t.Helper()
	const namespace, name = "kube-system", "extension-apiserver-authentication"
	headers := headerrequest.NewRequestHeaderAuthRequestController(name, namespace, c,
		"requestheader-username-headers", "requestheader-uid-headers", "requestheader-group-headers", "requestheader-extra-headers-prefix", "requestheader-allowed-names")
	front := must.Get(dynamiccertificates.NewDynamicCAFromConfigMapController("front", namespace, name, "requestheader-client-ca-file", c))(t)
	go headers.Run(t.Context(), 1)
	go front.Run(t.Context(), 1)
	retry := &wait.Backoff{Steps: 1}
	var err error
	if e.authn, _, err = (authenticatorfactory.DelegatingAuthenticatorConfig{
		TokenAccessReviewClient: c.AuthenticationV1(), TokenAccessReviewTimeout: time.Minute, WebhookRetryBackoff: retry,
		RequestHeaderConfig: &authenticatorfactory.RequestHeaderConfig{
			CAContentProvider: front, AllowedClientNames: headerrequest.StringSliceProviderFunc(headers.AllowedClientNames),
			UsernameHeaders: headerrequest.StringSliceProviderFunc(headers.UsernameHeaders), UIDHeaders: headerrequest.StringSliceProviderFunc(headers.UIDHeaders),
			GroupHeaders: headerrequest.StringSliceProviderFunc(headers.GroupHeaders), ExtraHeaderPrefixes: headerrequest.StringSliceProviderFunc(headers.ExtraHeaderPrefixes),
		},
	}).New(); err != nil {
		t.Fatal(err)
	}
	if e.authz, err = (authorizerfactory.DelegatingAuthorizerConfig{SubjectAccessReviewClient: c.AuthorizationV1(), WebhookRetryBackoff: retry}).New(); err != nil {
		t.Fatal(err)
	}
}

// ServeHTTP implements [http.Handler]. A list has one Flunder, named "for-USER", whose annotations repeat the user's
// groups and extra fields. Clients of the test server are the user root unless they impersonate another.
func (e *extension) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Authorization") != "" {
		http.Error(w, "the client's Authorization header was forwarded", http.StatusBadRequest)
		return
	}
	who, ok, err := e.authn.AuthenticateRequest(r)
	if !ok {
		http.Error(w, fmt.Sprint("unauthenticated: ", err), http.StatusUnauthorized)
		return
	}
	e.client.Store(r.TLS.PeerCertificates[0])
	respond := func(v any) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(v)
	}
	steps := strings.Split(strings.Trim(r.URL.Path, "/"), "/") // apis, group, version, …
	switch {
	case r.URL.Path == "/openapi/v2":
		respond(map[string]any{
			"swagger": "2.0", "info": map[string]any{"title": "Wardle", "version": "v0"},
			"paths": map[string]any{"/apis/wardle.example.com/v1alpha1/": map[string]any{"get": map[string]any{
				"responses": map[string]any{"200": map[string]any{"description": "OK", "schema": map[string]any{"$ref": "#/definitions/com.example.wardle.v1alpha1.Flunder"}}},
			}}},
			"definitions": map[string]any{"com.example.wardle.v1alpha1.Flunder": map[string]any{"type": "object", "description": "A Flunder flunders."}},
		})
		return
	case len(steps) < 3 || steps[0] != "apis":
		http.NotFound(w, r)
		return
	}
	gv := schema.GroupVersion{Group: steps[1], Version: steps[2]}
	if len(steps) == 3 {
		respond(metav1.APIResourceList{
			TypeMeta: metav1.TypeMeta{Kind: "APIResourceList", APIVersion: "v1"}, GroupVersion: gv.String(),
			APIResources: []metav1.APIResource{{Name: "flunders", SingularName: "flunder", Kind: "Flunder", Namespaced: true, Verbs: metav1.Verbs{"list", "watch"}}},
		})
		return
	}
	decision, _, err := e.authz.Authorize(r.Context(), authorizer.AttributesRecord{
		User: who.User, Verb: "list", Namespace: "default", APIGroup: gv.Group, APIVersion: gv.Version, Resource: "flunders", ResourceRequest: true,
	})
	if decision != authorizer.DecisionAllow {
		http.Error(w, fmt.Sprint(who.User.GetName(), " may not: ", err), http.StatusForbidden)
		return
	}
	respond(map[string]any{
		"kind": "FlunderList", "apiVersion": gv.String(), "metadata": map[string]any{},
		"items": []any{map[string]any{"kind": "Flunder", "apiVersion": gv.String(), "metadata": map[string]any{
			"namespace": "default", "name": "for-" + who.User.GetName(), "annotations": map[string]string{"groups": strings.Join(who.User.GetGroups(), ","), "extra": fmt.Sprint(who.User.GetExtra())},
		}}},
	})
}

func (e *extension) apiService(gv schema.GroupVersion) *apiregistrationv1.APIService {
	return &apiregistrationv1.APIService{
		ObjectMeta: metav1.ObjectMeta{Name: gv.Version + "." + gv.Group},
		Spec: apiregistrationv1.APIServiceSpec{
			Group: gv.Group, Version: gv.Version, GroupPriorityMinimum: 2000, VersionPriority: 200, CABundle: e.ca,
			Service: &apiregistrationv1.ServiceReference{Namespace: "default", Name: "flunders", Port: &e.port},
		},
	}
}

func TestRequestsAreProxiedToAnExtensionServer(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	e := startExtension(t, s)
	apiServices := must.Get(clientset.NewForConfig(s.Config()))(t).ApiregistrationV1().APIServices()
	must.Get(apiServices.Create(t.Context(), e.apiService(flunders.GroupVersion()), createOptions))(t)
	if out, failed := kubectl(t, s, "", "wait", "--for=condition=Available", "--timeout=60s", "apiservice/v1alpha1.wardle.example.com"); failed {
		t.Fatal(out)
	}

	root := s.Client("")
	must.Get(root.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: "flunders"}, Rules: []rbacv1.PolicyRule{{Verbs: []string{"list"}, APIGroups: []string{flunders.Group}, Resources: []string{"flunders"}}},
	}, createOptions))(t)
	must.Get(root.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "flunders"}, Subjects: []rbacv1.Subject{{Kind: "Group", Name: "flunderers"}}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "flunders"},
	}, createOptions))(t)
	list := func(who rest.ImpersonationConfig, of schema.GroupVersionResource) (*unstructured.UnstructuredList, error) {
		c := s.Config()
		c.Impersonate = who
		c.Username, c.Password = "somebody", "secret"
		return must.Get(dynamic.NewForConfig(c))(t).Resource(of).Namespace("default").List(t.Context(), metav1.ListOptions{})
	}
	jane := rest.ImpersonationConfig{UserName: "jane", Groups: []string{"flunderers"}, Extra: map[string][]string{"shoe": {"42"}}}
	must.EventuallySucceed(t, time.Minute, "a list", func() error { _, err := list(jane, flunders); return err })
	all := must.Get(list(jane, flunders))(t)
	if len(all.Items) != 1 || all.Items[0].GetName() != "for-jane" || all.Items[0].GetAnnotations()["groups"] != "flunderers,system:authenticated" || all.Items[0].GetAnnotations()["extra"] != "map[shoe:[42]]" {
		t.Errorf("the extension did not see jane's identity: %v", all.Items)
	}
	if _, err := list(rest.ImpersonationConfig{UserName: "joe"}, flunders); !apierrors.IsForbidden(err) {
		t.Errorf("a user without the role: got %v, want Forbidden", err)
	}

	must.EventuallySucceed(t, time.Minute, "the extension in OpenAPI and discovery", func() error {
		for path, want := range map[string]string{
			"/openapi/v2": "A Flunder flunders", "/openapi/v3": `"apis/wardle.example.com/v1alpha1"`, "/openapi/v3/apis/wardle.example.com/v1alpha1": "A Flunder flunders",
			"/apis": `"name":"wardle.example.com"`, "/apis/wardle.example.com": `"preferredVersion":{"groupVersion":"wardle.example.com/v1alpha1"`,
		} {
			if text, err := root.Discovery().RESTClient().Get().AbsPath(path).SetHeader("Accept", "application/json").DoRaw(t.Context()); err != nil || !strings.Contains(string(text), want) {
				return fmt.Errorf("%s: %.300s, %w", path, text, err)
			}
		}
		return nil
	})
	for _, step := range []struct{ args, want string }{
		{"api-resources --api-group=wardle.example.com", `flunders +wardle.example.com/v1alpha1 +true +Flunder`},
		{"get flunders -A --no-headers", `for-root`},
		{"get apiservices", `(?s)v1\. +Local +True .*v1.apps +Local +True .*v1alpha1.wardle.example.com +default/flunders +True `},
	} {
		if out, failed := kubectl(t, s, "", strings.Fields(step.args)...); failed || !regexp.MustCompile(step.want).MatchString(out) {
			t.Errorf("kubectl %s printed: %s", step.args, out)
		}
	}

	// An APIService for metrics.k8s.io replaces the built-in metrics while it exists.
	own := schema.GroupVersionResource{Group: "metrics.k8s.io", Version: "v1beta1", Resource: "flunders"}
	insecure := e.apiService(own.GroupVersion())
	insecure.Spec.CABundle, insecure.Spec.InsecureSkipTLSVerify = nil, true
	must.Get(apiServices.Create(t.Context(), insecure, createOptions))(t)
	must.EventuallySucceed(t, time.Minute, "the extension to serve metrics.k8s.io", func() error { _, err := list(rest.ImpersonationConfig{}, own); return err })
	if err := apiServices.Delete(t.Context(), insecure.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := list(rest.ImpersonationConfig{}, own); !apierrors.IsNotFound(err) {
		t.Errorf("after deleting the metrics APIService: %v, want NotFound", err)
	}

	e.http.Close()
	must.EventuallySucceed(t, time.Minute, "an error that names the service", func() error {
		if _, err := list(jane, flunders); !apierrors.IsServiceUnavailable(err) || !strings.Contains(err.Error(), "the service flunders in namespace default, which is not available: ") {
			return fmt.Errorf("with the server gone: %w", err)
		}
		return nil
	})
	if err := apiServices.Delete(t.Context(), "v1alpha1.wardle.example.com", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	must.EventuallySucceed(t, time.Minute, "the removal of the extension's API", func() error {
		if _, err := list(jane, flunders); !apierrors.IsNotFound(err) {
			return fmt.Errorf("a list: %w", err)
		}
		if out, _ := kubectl(t, s, "", "api-versions"); strings.Contains(out, "wardle") || !strings.Contains(out, "metrics.k8s.io/v1beta1") {
			return fmt.Errorf("versions: %s", out)
		}
		return nil
	})
}

// Discovery and the APIService objects must agree. The CRD crontabs (custom_test.go) adds stable.example.com/v1.
func TestEachVersionHasItsAPIService(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	applyCRD(t, s, crontabs)
	apiServices := must.Get(clientset.NewForConfig(s.Config()))(t).ApiregistrationV1().APIServices()
	must.EventuallySucceed(t, time.Minute, "an APIService for each version", func() error {
		groups, err := s.Client("").Discovery().ServerGroups()
		if err != nil {
			return err
		}
		all, err := apiServices.List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		has := map[string]bool{"v1.apiregistration.k8s.io": true, "v1.metrics.k8s.io": true, "v1beta1.metrics.k8s.io": true} // served without an APIService
		for _, a := range all.Items {
			has[a.Name] = true
		}
		served := 0
		for _, g := range groups.Groups {
			for _, v := range g.Versions {
				served++
				if !has[v.Version+"."+g.Name] {
					return fmt.Errorf("%s/%s has none", g.Name, v.Version)
				}
			}
		}
		if len(has) != served {
			return fmt.Errorf("%d versions are served, and there are %d APIServices", served, len(has))
		}
		return nil
	})
	if out, failed := kubectl(t, s, "", "delete", "crd", "crontabs.stable.example.com"); failed {
		t.Fatal(out)
	}
	must.EventuallySucceed(t, time.Minute, "the deletion of the CRD's APIService", func() error {
		if _, err := apiServices.Get(t.Context(), "v1.stable.example.com", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return fmt.Errorf("the APIService of crontabs: %w", err)
		}
		return nil
	})
}

// The client certificate that the API server presents to an extension must come from the current cluster CA's front
// proxy CA.
func TestTheFrontProxyFollowsACARotation(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	e := startExtension(t, s)
	apiServices := must.Get(clientset.NewForConfig(s.Config()))(t).ApiregistrationV1().APIServices()
	must.Get(apiServices.Create(t.Context(), e.apiService(flunders.GroupVersion()), createOptions))(t)
	client := must.Get(dynamic.NewForConfig(s.Config()))(t).Resource(flunders).Namespace("default")
	listsWith := func(ca *pki.CA) {
		t.Helper()
		want := must.Get(cert.ParseCertsPEM(must.Get(ca.FrontProxy())(t)))(t)[0]
		must.EventuallySucceed(t, time.Minute, "a list through the front proxy", func() error {
			if _, err := client.List(t.Context(), metav1.ListOptions{}); err != nil {
				return err
			}
			return e.client.Load().CheckSignatureFrom(want)
		})
	}
	listsWith(s.CA)
	next := must.Get(pki.NewCA("next", time.Now()))(t)
	s.ReplaceCA(next)
	listsWith(next)
}
