// Package harness starts real servers for the tests of this module. Like the server, it needs Linux.
package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"
)

// Patience limits each wait. It is long, because the machine can stall.
const Patience = 100 * time.Second

// Host is a loopback address of this process alone, so no other test can take the port of a stopped server.
var Host = fmt.Sprintf("127.%d.%d.%d", 100+os.Getpid()>>16, os.Getpid()>>8&255, os.Getpid()&255)

var ports atomic.Int32

// Address returns an unused address.
func Address() string { return fmt.Sprintf("%s:%d", Host, 21000+ports.Add(1)) }

// Must panics after an error.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Equal fails the test unless the values are deeply equal.
func Equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %.300s, want %.300s", fmt.Sprint(got), fmt.Sprint(want))
	}
}

// Contains fails the test unless the formatted value contains want.
func Contains(t *testing.T, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); !strings.Contains(text, want) {
		t.Errorf("%.500q lacks %q", text, want)
	}
}

// Until polls a condition.
func Until(t *testing.T, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(Patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the wait has timed out")
		}
	}
}

// Leaks polls until no unexpected goroutine runs. goleak alone waits for only half a second.
func Leaks(options ...goleak.Option) error {
	for end := time.Now().Add(Patience); ; {
		if err := goleak.Find(options...); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// Main runs the tests, and panics if they leave a goroutine.
func Main(m *testing.M) {
	if m.Run() == 0 {
		Must(0, Leaks())
	}
}

// Path returns the path of a file in the repository.
func Path(name string) string {
	_, file, _, _ := runtime.Caller(0)
	return filepath.Join(file, "../../../../..", name)
}

// Read returns the trimmed text of a file in the repository.
func Read(name string) string { return strings.TrimSpace(string(Must(os.ReadFile(Path(name))))) }

// Vector decodes a part of the shared vectors.
func Vector[T any](path ...string) (value T) {
	raw := []byte(Read("clients/testdata/vectors.json"))
	for _, field := range path {
		var object map[string]json.RawMessage
		Must(0, json.Unmarshal(raw, &object))
		raw = object[field]
	}
	Must(0, json.Unmarshal(raw, &value))
	return value
}

// KeyFile writes the key file of the shared vectors.
func KeyFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "keys.json")
	return Must(path, os.WriteFile(path, Vector[json.RawMessage]("encryption", "key_file"), 0o600))
}

// Program returns the path of idemd, or of a program beside it.
func Program(name string) string {
	server := cmp.Or(os.Getenv("IDEMD"), filepath.Join(cmp.Or(os.Getenv("CARGO_TARGET_DIR"), Path("target")), "debug/idemd"))
	if name == "idemd" {
		return server
	}
	return filepath.Join(filepath.Dir(server), name)
}

// Process is a server or a gateway. It ends with its test.
type Process struct {
	Address string
	t       *testing.T
	args    []string
	command *exec.Cmd
	log     string
}

// Spawn starts a program without waiting for it.
func Spawn(t *testing.T, address, program string, args ...string) *Process {
	p := &Process{Address: address, t: t, args: append([]string{Program(program)}, args...), log: filepath.Join(t.TempDir(), "log")}
	p.Start()
	t.Cleanup(func() {
		if p.Kill(); t.Failed() {
			t.Logf("%s at %s:\n%s", program, address, Must(os.ReadFile(p.log)))
		}
	})
	return p
}

// Node starts idemd without waiting for it.
func Node(t *testing.T, args ...string) *Process {
	dir, address := Must(os.MkdirTemp(os.Getenv("IDEM_TEST_DATA"), "idemd-go-")), Address()
	t.Cleanup(func() { os.RemoveAll(dir) })
	// The node suspects no other node, so a busy machine cannot move a primary. A kill still causes a failover.
	args = append([]string{"--member-timeout-ms=50000", "--failover-timeout-ms=60000", "--member-lag-ms=0"}, args...)
	if file := os.Getenv("IDEM_TEST_CONFIG"); file != "" && !slices.Contains(args, "--config") {
		args = append([]string{"--config=" + file}, args...)
	}
	return Spawn(t, address, "idemd", append([]string{"--dir", dir, "--auto-init", "yes", "--bind", Host, "--port", Port(address), "--wal-segment-bytes", "1mb"}, args...)...)
}

// Port returns the port of an address.
func Port(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// Start starts a killed process again.
func (p *Process) Start() *Process {
	log := Must(os.Create(p.log))
	defer log.Close()
	p.command = exec.Command(p.args[0], p.args[1:]...)
	p.command.Stdout, p.command.Stderr = log, log
	p.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return Must(p, p.command.Start())
}

// Ready waits for the ready line.
func (p *Process) Ready() *Process {
	Until(p.t, func() bool { return strings.Contains(string(Must(os.ReadFile(p.log))), "ready addr=") })
	return p
}

// Kill ends the process and waits for its exit.
func (p *Process) Kill() {
	p.command.Process.Kill()
	p.command.Wait()
}

// URL returns the server's plain URL.
func (p *Process) URL() string { return "redis://" + p.Address }

// Ask sends one command, as the user "tester" if the server has a configuration file. It formats the reply or the error.
func (p *Process) Ask(args ...any) string { return p.AskWithin(Patience, args...) }

// AskWithin is like Ask, with a limit for each reply.
func (p *Process) AskWithin(limit time.Duration, args ...any) string {
	options := &redis.Options{Addr: p.Address, Protocol: 2, MaxRetries: -1, DialTimeout: Patience, ReadTimeout: limit}
	if slices.Contains(p.args, "--config") {
		options.Username, options.Password = "tester", "tester"
	}
	client := redis.NewClient(options)
	defer client.Close()
	reply, err := client.Do(context.Background(), args...).Result()
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(reply)
}
