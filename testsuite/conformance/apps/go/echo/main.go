// The shop for echo, with a custom HTTPErrorHandler.
package main

import (
	"errors"
	"log"
	"net/http"
	"os"
	"strings"

	"apps/shop"

	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"

	"idemd.example/idemd/idemecho"
	"idemd.example/idemd/idemhttp"
)

// instrument is replaced in the build with telemetry.
var instrument = func(*echo.Echo) {}

func main() {
	e := echo.New()
	e.Logger.SetOutput(os.Stderr)
	e.HTTPErrorHandler = renderError
	e.Use(middleware.RequestLoggerWithConfig(middleware.RequestLoggerConfig{
		LogURI: true, LogStatus: true, LogResponseSize: true, LogError: true, HandleError: true, LogValuesFunc: logRequest,
	}))
	e.Use(middleware.Recover())
	instrument(e)

	principal := func(c echo.Context) idemhttp.Principal { return shop.Bearer(c.Get("user").(string)) }
	store := shop.OpenStore()
	for path, config := range shop.Routes() {
		outside := []echo.MiddlewareFunc{peek, authenticate, authorize}
		if store != nil {
			outside = append(outside, shop.Must(idemecho.New(store, "shop", principal, "shop", config)).Wrap)
		}
		e.POST(path, inEnglish(createPayment), outside...)
	}
	shop.Serve(e)
}

func createPayment(c echo.Context) error {
	var payment struct {
		Card  string `json:"card"`
		Cents int    `json:"cents"`
	}
	if err := c.Bind(&payment); err != nil {
		return err
	}
	if payment.Card == "" || payment.Cents < 1 {
		return echo.NewHTTPError(http.StatusBadRequest, "a payment needs a card and a positive amount")
	}
	id, _ := idemhttp.Derive(c.Request().Context(), "bank") // It is empty without idemd.
	reply, err := shop.Pay(c.Request(), shop.Charge{ID: id, User: c.Get("user").(string), Card: payment.Card, Cents: payment.Cents})
	if err != nil {
		return err
	}
	switch reply.Answer {
	case "approve":
		c.Set("order_id", reply.Charge)
		c.Response().Header().Set("Location", "/payments/"+reply.Charge)
		c.SetCookie(&http.Cookie{Name: "receipt", Value: reply.Charge})
		return c.JSON(http.StatusCreated, echo.Map{"charge": reply.Charge, "cents": payment.Cents})
	case "respond":
		return c.JSON(reply.Status, echo.Map{"charge": reply.Charge})
	case "fail":
		return echo.NewHTTPError(reply.Status)
	}
	return nil
}

func renderError(err error, c echo.Context) {
	if c.Response().Committed {
		return
	}
	if declined, ok := errors.AsType[*shop.DeclinedError](err); ok {
		c.JSON(http.StatusPaymentRequired, echo.Map{"message": err.Error(), "code": declined.Code, "charge": declined.Charge})
	} else if errors.Is(err, shop.ErrUnreachable) {
		c.JSON(http.StatusServiceUnavailable, echo.Map{"message": shop.ErrUnreachable.Error()})
	} else {
		c.Echo().DefaultHTTPErrorHandler(err, c)
	}
}

func logRequest(c echo.Context, v middleware.RequestLoggerValues) error {
	log.Printf("%s: %d, %d bytes, order %v, error %v", v.URI, v.Status, v.ResponseSize, c.Get("order_id"), v.Error)
	return nil
}

func peek(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		shop.Peek(c.Request())
		return next(c)
	}
}

func authenticate(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		user, ok := strings.CutPrefix(c.Request().Header.Get("Authorization"), "Bearer ")
		if !ok {
			return echo.ErrUnauthorized
		}
		c.Set("user", user)
		c.SetCookie(&http.Cookie{Name: "session", Value: user})
		return next(c)
	}
}

func authorize(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		if c.Request().Header.Get("X-Role") == "viewer" {
			return echo.ErrForbidden
		}
		return next(c)
	}
}

func inEnglish(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		c.Response().Header().Set("Content-Language", "en")
		return next(c)
	}
}
