// Command call sends one request with the generated client, and prints the status and what the client decoded.
// go.test.ts builds it beside the generated package.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"net/http"
	"os"

	lockkeeper "example.com/call/client"
)

// laterRelease changes JSON responses in the ways that a later release may.
type laterRelease struct{}

func (laterRelease) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var body any
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil {
		return nil, err
	}
	grow(body)
	encoded, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(encoded))
	return response, nil
}

// grow adds a field to every object, replaces the codes, and makes the database 8 GiB large.
func grow(value any) {
	switch typed := value.(type) {
	case []any:
		for _, item := range typed {
			grow(item)
		}
	case map[string]any:
		for name, field := range typed {
			switch name {
			case "code", "health", "reason", "verdict":
				typed[name] = "AddedLater"
			case "dbSize":
				typed[name] = int64(8) << 30
			default:
				grow(field)
			}
		}
		typed["addedLater"] = "value"
	}
}

func send(ctx context.Context, client *lockkeeper.APIClient, operation string) (any, *http.Response, error) {
	joiner := *lockkeeper.NewJoinRequest(flag.Arg(1), flag.Arg(2))
	switch operation {
	case "join":
		return client.JoiningAPI.JoinCluster(ctx).JoinRequest(joiner).Prefer("wait=0").Execute()
	case "dry-run":
		return client.JoiningAPI.DryRunJoin(ctx).JoinRequest(joiner).Execute()
	case "members":
		return client.MembersAPI.ListMembers(ctx).Execute()
	case "status":
		return client.AdmissionAPI.GetAdmissionStatus(ctx).Execute()
	case "pause":
		return client.AdmissionAPI.PauseAdmission(ctx).Execute()
	case "resume":
		response, err := client.AdmissionAPI.ResumeAdmission(ctx).Execute()
		return nil, response, err
	default:
		return nil, nil, errors.New("unknown operation " + operation)
	}
}

func main() {
	isLater := flag.Bool("later", false, "change the response as a later release may")
	flag.Parse()
	config := lockkeeper.NewConfiguration()
	config.Servers = lockkeeper.ServerConfigurations{{URL: os.Getenv("API")}}
	if *isLater {
		config.HTTPClient = &http.Client{Transport: laterRelease{}}
	}
	ctx := context.WithValue(context.Background(), lockkeeper.ContextAccessToken, os.Getenv("TOKEN"))

	body, response, err := send(ctx, lockkeeper.NewAPIClient(config), flag.Arg(0))
	var apiError *lockkeeper.GenericOpenAPIError
	if errors.As(err, &apiError) && apiError.Model() != nil {
		body = apiError.Model().(lockkeeper.ProblemDetails)
	} else if err != nil {
		log.Fatal(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(map[string]any{"status": response.StatusCode, "body": body}); err != nil {
		log.Fatal(err)
	}
}
