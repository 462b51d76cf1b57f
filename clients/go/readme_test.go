package idemd

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	h "idemd.example/idemd/internal/harness"
)

func TestReadmeReachesAFirstCall(t *testing.T) {
	t.Parallel()
	server, dir := h.Node(t).Ready(), t.TempDir()
	// The default timeout is too short for a machine that stalls.
	// The checkout stands for its copy, which packaging/check/first-call tests.
	readme := strings.NewReplacer(`127.0.0.1:7379"`, server.Address+`", idemd.WithTimeout(100e9)`, "./third_party/idemd", h.Path("clients/go")).Replace(h.Read("clients/go/README.md"))
	block := func(language, start string) string {
		return regexp.MustCompile("(?s)```" + language + "\n(" + start + ".*?)```").FindStringSubmatch(readme)[1]
	}
	h.Must(0, os.WriteFile(dir+"/main.go", []byte(block("go", "package main")), 0o600))
	// With these checksums and the downloads of "check build", the test needs no network.
	h.Must(0, os.WriteFile(dir+"/go.sum", []byte(h.Read("clients/go/go.sum")+"\n"), 0o600))
	shell := exec.Command("sh", "-ec", block("sh", "go mod init"))
	// Linking is much faster without debug information.
	shell.Env = append(os.Environ(), "GOPROXY=off", "GOSUMDB=off", "GOFLAGS=-ldflags=-s -buildvcs=false")
	var log strings.Builder
	shell.Dir, shell.Stderr = dir, &log
	output, err := shell.Output()
	if err != nil {
		t.Fatal(err, log.String())
	}
	h.Equal(t, string(output), block("text", ""))
	h.Equal(t, strings.Contains(string(h.Must(os.ReadFile(dir+"/go.mod"))), "opentelemetry"), false)
}

func TestReadmeQuotesTestedCode(t *testing.T) {
	var tested string
	for _, name := range []string{"sweep_example", "idemhttp/quickstart", "idemgin/quickstart", "idemecho/quickstart"} {
		tested += strings.Join(strings.Fields(h.Read("clients/go/"+name+"_test.go")), " ")
	}
	// The first three blocks are programs. The test above runs the first call, and the conformance cases run the workers.
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(h.Read("clients/go/README.md"), -1)[3:] {
		if !strings.Contains(tested, strings.Join(strings.Fields(block[1]), " ")) {
			t.Errorf("no test has this example:\n%s", block[1])
		}
	}
}
