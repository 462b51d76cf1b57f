// The shop for gin, with the error-handling middleware of gin's documentation.
package main

import (
	"errors"
	"log"
	"net/http"
	"strings"

	"apps/shop"

	"github.com/gin-gonic/gin"

	"idemd.example/idemd/idemgin"
	"idemd.example/idemd/idemhttp"
)

// instrument is replaced in the build with telemetry.
var instrument = func(*gin.Engine) {}

func main() {
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	router.Use(logRequests, gin.CustomRecovery(renderPanic))
	instrument(router)
	router.Use(renderErrors)

	principal := func(c *gin.Context) idemhttp.Principal { return shop.Bearer(c.GetString("user")) }
	store := shop.OpenStore()
	for path, config := range shop.Routes() {
		route := router.Group(path, peek, authenticate, authorize)
		if store != nil {
			route.Use(shop.Must(idemgin.New(store, "shop", principal, "shop", config)).Handler(renderErrors))
		}
		route.POST("", inEnglish, createPayment)
	}
	shop.Serve(router)
}

func createPayment(c *gin.Context) {
	var payment struct {
		Card  string `json:"card" binding:"required"`
		Cents int    `json:"cents" binding:"required,gt=0"`
	}
	if err := c.ShouldBindBodyWithJSON(&payment); err != nil {
		c.JSON(http.StatusBadRequest, gin.H{"error": err.Error()})
		return
	}
	id, _ := idemhttp.Derive(c, "bank") // It is empty without idemd.
	reply, err := shop.Pay(c.Request, shop.Charge{ID: id, User: c.GetString("user"), Card: payment.Card, Cents: payment.Cents})
	if err != nil {
		c.Error(err)
		return
	}
	switch reply.Answer {
	case "approve":
		c.Set("order_id", reply.Charge)
		c.Header("Location", "/payments/"+reply.Charge)
		c.SetCookie("receipt", reply.Charge, 0, "/", "", false, true)
		c.JSON(http.StatusCreated, gin.H{"charge": reply.Charge, "cents": payment.Cents})
	case "respond":
		c.JSON(reply.Status, gin.H{"charge": reply.Charge})
	case "fail":
		c.AbortWithError(reply.Status, errors.New(http.StatusText(reply.Status)))
	}
}

func renderErrors(c *gin.Context) {
	c.Next()
	if len(c.Errors) == 0 {
		return
	}
	err := c.Errors.Last().Err
	if declined, ok := errors.AsType[*shop.DeclinedError](err); ok {
		c.JSON(http.StatusPaymentRequired, gin.H{"error": err.Error(), "code": declined.Code, "charge": declined.Charge})
	} else if errors.Is(err, shop.ErrUnreachable) {
		c.JSON(http.StatusServiceUnavailable, gin.H{"error": shop.ErrUnreachable.Error()})
	} else {
		// After AbortWithError, gin keeps the first status.
		c.JSON(http.StatusInternalServerError, gin.H{"error": err.Error()})
	}
}

func renderPanic(c *gin.Context, _ any) {
	c.AbortWithStatusJSON(http.StatusInternalServerError, gin.H{"error": "internal error"})
}

func logRequests(c *gin.Context) {
	c.Next()
	log.Printf("%s %s: %d, %d bytes, order %q", c.Request.Method, c.Request.URL, c.Writer.Status(), c.Writer.Size(), c.GetString("order_id"))
}

func peek(c *gin.Context) {
	switch c.GetHeader("X-Peek") {
	case "keep":
		c.ShouldBindBodyWithJSON(&gin.H{}) // The handler rejects an invalid body.
	case "consume":
		c.GetRawData()
	}
}

func authenticate(c *gin.Context) {
	user, ok := strings.CutPrefix(c.GetHeader("Authorization"), "Bearer ")
	if !ok {
		c.AbortWithStatusJSON(http.StatusUnauthorized, gin.H{"error": "log in first"})
		return
	}
	c.Set("user", user)
	c.SetCookie("session", user, 0, "/", "", false, true)
}

func authorize(c *gin.Context) {
	if c.GetHeader("X-Role") == "viewer" {
		c.AbortWithStatusJSON(http.StatusForbidden, gin.H{"error": "a viewer cannot pay"})
	}
}

func inEnglish(c *gin.Context) { c.Header("Content-Language", "en") }
