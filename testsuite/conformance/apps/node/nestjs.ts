// The shop of ../README.md in NestJS.
import {
  type ArgumentsHost, Body, type CallHandler, type CanActivate, Catch, ClassSerializerInterceptor, ConsoleLogger, Controller, type ExceptionFilter,
  type ExecutionContext, ForbiddenException, HttpException, Injectable, Module, type NestInterceptor, Post, Req, Res, UnauthorizedException,
  UseGuards, UseInterceptors, ValidationPipe, applyDecorators,
} from "@nestjs/common";
import { APP_FILTER, APP_INTERCEPTOR, APP_PIPE, NestFactory } from "@nestjs/core";
import { Exclude } from "class-transformer";
import { IsInt, IsPositive, IsString } from "class-validator";
import type { NextFunction, Request, Response } from "express";
import { RedisStore } from "idemd";
import { Idempotency, IdempotencyInterceptor, type Operation } from "idemd/nestjs";
import { tap } from "rxjs";
import { ProviderUnreachable, ROUTES, askProvider, options, peek } from "./common.js";

type UserRequest = Request & { user: { name: string } };

class Payment {
  @IsString() card!: string;
  @IsInt() @IsPositive() cents!: number;
}

class Receipt {
  @Exclude() card: string;

  constructor(readonly charge: string, readonly cents: number, card: string) {
    this.card = card;
  }
}

class CardDeclined extends HttpException {
  constructor(readonly charge: string) {
    super("The card was declined.", 402);
  }
}

@Catch(CardDeclined)
class DeclineFilter implements ExceptionFilter {
  catch({ message, charge }: CardDeclined, host: ArgumentsHost) {
    host.switchToHttp().getResponse<Response>().status(402).json({ error: message, code: "card_declined", charge });
  }
}

@Catch(ProviderUnreachable)
class UnreachableFilter implements ExceptionFilter {
  catch({ message }: Error, host: ArgumentsHost) {
    host.switchToHttp().getResponse<Response>().status(503).json({ error: message });
  }
}

@Injectable()
class PayerGuard implements CanActivate {
  canActivate(context: ExecutionContext) {
    const req = context.switchToHttp().getRequest<UserRequest>();
    const [, name] = /^Bearer (.+)$/.exec(req.get("Authorization") ?? "") ?? [];
    if (!name) throw new UnauthorizedException("Log in first.");
    req.user = { name };
    context.switchToHttp().getResponse<Response>().cookie("session", name);
    if (req.get("X-Role") === "viewer") throw new ForbiddenException("A viewer cannot pay.");
    return true;
  }
}

@Injectable()
class InEnglish implements NestInterceptor {
  intercept(context: ExecutionContext, next: CallHandler) {
    return next.handle().pipe(tap(() => context.switchToHttp().getResponse<Response>().set("Content-Language", "en")));
  }
}

@Injectable()
class PaymentsService {
  async pay({ card, cents }: Payment, req: UserRequest, res: Response, operation?: Operation) {
    const id = operation?.derive("bank") ?? "";
    const { answer, charge, status } = await askProvider(req, "/charges", { id, user: req.user.name, card, cents });
    switch (answer) {
      case "approve":
        res.locals.order = { id: charge };
        res.location(`/payments/${charge}`).cookie("receipt", charge);
        return new Receipt(charge, cents, card);
      case "decline":
        throw new CardDeclined(charge);
      case "fail":
        throw new HttpException("The payment has failed.", status);
      case "respond":
        res.status(status);
        return { charge };
      default:
        throw new TypeError(`The provider's answer ${answer} is unknown.`);
    }
  }
}

const store = process.env.IDEMD_URL ? new RedisStore(process.env.IDEMD_URL) : undefined;
/** Without idemd, the parameter stays undefined. */
const CurrentOperation = store ? Idempotency : (): ParameterDecorator => () => {};

function PaymentRoute(path: keyof typeof ROUTES) {
  const idempotent = store ? [new IdempotencyInterceptor(store, { ...options, ...ROUTES[path] })] : [];
  return applyDecorators(Post(path), UseInterceptors(...idempotent, InEnglish));
}

@Controller()
@UseGuards(PayerGuard)
class PaymentsController {
  constructor(private readonly payments: PaymentsService) {}

  @PaymentRoute("/payments")
  pay(@Body() payment: Payment, @Req() req: UserRequest, @Res({ passthrough: true }) res: Response, @CurrentOperation() operation?: Operation) {
    return this.payments.pay(payment, req, res, operation);
  }

  @PaymentRoute("/orders")
  order(@Body() payment: Payment, @Req() req: UserRequest, @Res({ passthrough: true }) res: Response, @CurrentOperation() operation?: Operation) {
    return this.payments.pay(payment, req, res, operation);
  }

  @PaymentRoute("/tips")
  tip(@Body() payment: Payment, @Req() req: UserRequest, @Res({ passthrough: true }) res: Response, @CurrentOperation() operation?: Operation) {
    return this.payments.pay(payment, req, res, operation);
  }

  @PaymentRoute("/transfers")
  transfer(@Body() payment: Payment, @Req() req: UserRequest, @Res({ passthrough: true }) res: Response, @CurrentOperation() operation?: Operation) {
    return this.payments.pay(payment, req, res, operation);
  }
}

@Module({
  imports: process.env.TELEMETRY === "1" ? [require("@sentry/nestjs/setup").SentryModule.forRoot()] : [],
  controllers: [PaymentsController],
  providers: [
    PaymentsService,
    { provide: APP_INTERCEPTOR, useClass: ClassSerializerInterceptor },
    { provide: APP_PIPE, useValue: new ValidationPipe({ transform: true, whitelist: true }) },
    { provide: APP_FILTER, useClass: DeclineFilter },
    { provide: APP_FILTER, useClass: UnreachableFilter },
  ],
})
class ShopModule {}

function logRequest(_req: Request, res: Response, next: NextFunction) {
  res.on("finish", () => console.error(JSON.stringify({ bytes: res.get("Content-Length"), order_id: res.locals.order?.id })));
  next();
}

async function bootstrap() {
  // The other levels would go to stdout.
  const app = await NestFactory.create(ShopModule, { rawBody: true, logger: new ConsoleLogger({ logLevels: ["error"] }) });
  app.use(logRequest, peek);
  const server = await app.listen(0, "127.0.0.1");
  console.log(`ready ${server.address().port}`);
}

bootstrap();
