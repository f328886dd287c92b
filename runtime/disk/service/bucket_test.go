package service

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
)

// A location (repository_test.go) is a backup repository's Secret and a node that uses it. with sets a key of the
// Secret, and the argument of verify is readOnly. backUp takes a path in the repository and a cluster's UID.
// initialized records that the repository was created before, so that finding none is an error.

func serve(t *testing.T, h http.HandlerFunc) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

// isolateAWS leaves the credential chain no source but those that the test adds. A request
// to any address but loopback goes to a local proxy, which fails the test.
func isolateAWS(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	none, absent := serve(t, http.NotFound), filepath.Join(t.TempDir(), "absent")
	proxy := serve(t, func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("a request to %s bypassed the mocks", r.Host)
		w.WriteHeader(http.StatusForbidden)
	})
	for name, value := range map[string]string{
		"HTTP_PROXY": proxy, "HTTPS_PROXY": proxy, "NO_PROXY": "", "no_proxy": "",
		"AWS_EC2_METADATA_SERVICE_ENDPOINT": none, "AWS_ENDPOINT_URL_STS": none, "AWS_CONFIG_FILE": absent, "AWS_SHARED_CREDENTIALS_FILE": absent,
	} {
		t.Setenv(name, value)
	}
}

var accessKey = regexp.MustCompile(`Credential=([^/]*)/`)

// newS3 serves the bucket "backups" to requests whose access key and session token are allowed.
func newS3(t *testing.T, allow func(key, token string) bool) string {
	isolateAWS(t)
	buckets := s3mem.New()
	must.Succeed(t, buckets.CreateBucket("backups"))
	s3 := gofakes3.New(buckets).Server()
	return "s3:" + serve(t, func(w http.ResponseWriter, r *http.Request) {
		key := accessKey.FindStringSubmatch(r.Header.Get("Authorization"))
		switch {
		case key == nil || !allow(key[1], r.Header.Get("X-Amz-Security-Token")):
			http.Error(w, "<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message></Error>", http.StatusBadRequest)
		case r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/forgetful/"): // acknowledged and dropped
		default:
			s3.ServeHTTP(w, r)
		}
	})
}

func withKeys(l location) location {
	return l.with(persistent.AccessKey, "id").with(persistent.SecretKey, "secret").with(persistent.SessionToken, "token").with(persistent.Region, "here")
}

func TestVerifyBucket(t *testing.T) {
	s3 := newS3(t, func(key, token string) bool { return key == "id" && token == "token" })
	absent := withKeys(newLocation(t, s3+"/absent"))
	_, err := absent.verify(false)
	expectError(t, "verify a bucket that does not exist", err, "does not exist")
	_, err = absent.ListBackups(t.Context(), absent.repositoryAt("default/data"))
	expectError(t, "list a bucket that does not exist", err, "does not exist")
	_, err = withKeys(newLocation(t, s3+"/backups/forgetful")).verify(false)
	expectError(t, "a bucket that drops writes", err, "not writable")
	expectError(t, "a bucket that was emptied", withKeys(newLocation(t, s3+"/backups/emptied")).initialized().backUp("default/data", ""), "now has none")
	l := withKeys(newLocation(t, s3+"/backups/some/prefix"))
	_, err = l.with(persistent.SessionToken, "").verify(false)
	expectError(t, "no session token", err, "expired")
	// After a backup, verify must accept only the encryption key that the backup used.
	checkKeyIsVerified(l)
}

func TestBucketWithPrivateCA(t *testing.T) {
	isolateAWS(t)
	buckets := s3mem.New()
	must.Succeed(t, buckets.CreateBucket("backups"))
	server := httptest.NewTLSServer(gofakes3.New(buckets).Server())
	t.Cleanup(server.Close)
	l := withKeys(newLocation(t, "s3:"+server.URL+"/backups"))

	_, err := l.verify(false)
	expectError(t, "verify without the CA", err, "--ca-file")

	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	l = l.with(persistent.CACertificates, string(ca))
	_, err = l.verify(false)
	must.Succeed(t, err)
	must.Succeed(t, l.backUp("default/data", ""))
}

func roleCredentials(key string, lifetime time.Duration) string {
	return fmt.Sprintf(`{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "secret", "Token": "token", "Expiration": %q}`,
		key, time.Now().Add(lifetime).UTC().Format(time.RFC3339))
}

// Without keys in the Secret, the node's own AWS credentials are used. Each source's access key is its name.
func TestCredentialChain(t *testing.T) {
	file := func(t *testing.T, text string) string {
		name := filepath.Join(t.TempDir(), "file")
		must.Succeed(t, os.WriteFile(name, []byte(text), 0o600))
		return name
	}
	for source, provide := range map[string]func(*testing.T){
		"none": func(*testing.T) {},
		"environment": func(t *testing.T) {
			t.Setenv("AWS_ACCESS_KEY_ID", "environment")
			t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
			t.Setenv("AWS_SESSION_TOKEN", "token")
		},
		"profile": func(t *testing.T) {
			t.Setenv("AWS_PROFILE", "backup")
			t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file(t, "[backup]\naws_access_key_id=profile\naws_secret_access_key=secret\naws_session_token=token\n"))
		},
		"web-identity": func(t *testing.T) {
			t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backup")
			t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", file(t, "jwt"))
			t.Setenv("AWS_ENDPOINT_URL_STS", serve(t, func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprint(w, `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web-identity</AccessKeyId>`+
					`<SecretAccessKey>secret</SecretAccessKey><SessionToken>token</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration>`+
					`</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
			}))
		},
		"instance": func(t *testing.T) {
			t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", serve(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "600")
				if strings.HasSuffix(r.URL.Path, "/role") {
					fmt.Fprint(w, roleCredentials("instance", time.Hour))
				} else {
					fmt.Fprint(w, "role") // also serves as the IMDSv2 token
				}
			}))
		},
	} {
		t.Run(source, func(t *testing.T) {
			l := newLocation(t, newS3(t, func(key, token string) bool { return key == source && token == "token" })+"/backups")
			provide(t)
			if _, err := l.ListBackups(t.Context(), l.repositoryAt("default/data")); source == "none" {
				expectError(t, "list", err, "this node has no AWS credentials")
			} else {
				must.Succeed(t, err)
			}
		})
	}
}

// The mock S3 expires each key after 12 requests, so the backup succeeds only if it fetches new ones. A lifetime of one
// minute is within the renewal window of two, so each key is due for renewal immediately.
func TestCredentialsAreRenewedDuringBackup(t *testing.T) {
	var mu sync.Mutex
	uses := map[string]int{}
	l := newLocation(t, newS3(t, func(key, _ string) bool {
		mu.Lock()
		defer mu.Unlock()
		uses[key]++
		return uses[key] <= 12 // a backup makes several times as many requests
	})+"/backups").with(persistent.Region, "here")
	var issued atomic.Int32
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", serve(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, roleCredentials(fmt.Sprint("key-", issued.Add(1)), time.Minute))
	}))
	must.Succeed(t, l.backUp("default/data", ""))
}
